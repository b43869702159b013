//! The protocol of a link, which is a connection between two nodes. Each end first sends a hello that identifies it,
//! and then sends messages that are addressed to cores.
//!
//! Like a message between cores, a link message consists of an archive (the message as serialized by rkyv) and an
//! optional blob. The process at the other end might run another version or another system, or might not be a node at
//! all. A link therefore starts with a magic number, the system name (such as `dht`) and the version. A mismatch produces a
//! [`Refusal`] that explains the problem.
//!
//! A hello consists of `RWLK`, the version (2 bytes), the node (2 bytes), the core (2 bytes), the length of the system
//! name (1 byte), the name, and flags (1 byte). If flag 1 is set, a 32-byte challenge follows. If flag 2 is set, an
//! 8-byte link number follows. All numbers in a hello are big-endian.
//!
//! If the hellos contain challenges, both ends prove that they know the cluster key before any message is read (see
//! [`cluster_auth`](crate::cluster_auth)). The dialler (the end that opens the connection) gives its links increasing
//! numbers, so that late data from an old link can be recognized.
//!
//! A message consists of a 16-byte little-endian header, the archive and the blob:
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | length of the archive |
//! | 4..8 | length of the blob |
//! | 8..10 | destination core |
//! | 10..12 | flags: 1 = a blob follows (it may be empty) |
//! | 12..16 | reserved, zero |
//!
//! The blob comes last so that a large blob can be received into its own buffer. An archive can be read only if it is
//! aligned in memory, but in the receive buffer it can start at any offset. The receiver therefore copies the archive
//! into a `machine::message::Batch` with its method `carry`.

use crate::Outcome;
use crate::advice::cluster_key;
use std::fmt;
use std::ops::Range;

/// The first bytes either end sends.
pub const MAGIC: [u8; 4] = *b"RWLK";

/// The length of a challenge in bytes.
pub const CHALLENGE: usize = 32;

/// Random bytes that a node generates for each new link. The other end must include them in its proof that it knows the
/// cluster key.
pub type Challenge = [u8; CHALLENGE];

/// The longest name of a system, in bytes.
pub const SYSTEM_MAX: usize = 32;

/// The length of the part of a hello that precedes the system name.
const HELLO_FIXED: usize = 11;

/// The length of a link number in bytes.
const NUMBER: usize = 8;

/// The length of a message header in bytes.
pub const HEADER: usize = 16;

const FLAG_BLOB: u16 = 1;

/// The hello flag that announces a challenge.
const CHALLENGED: u8 = 1;
/// The hello flag that announces a link number.
const NUMBERED: u8 = 2;

/// The first message on a link, which identifies its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello<'a> {
    /// The name of the sender's system, such as `dht` or `scheduler`. It has at most [`SYSTEM_MAX`] bytes.
    pub system: &'a str,
    /// The sender's version of that system's protocol.
    pub version: u16,
    /// The sender's node.
    pub node: u16,
    /// The sender's core that owns this link.
    pub core: u16,
    /// The challenge for the other end's proof, or `None` if the cluster has no key.
    pub challenge: Option<Challenge>,
}

/// The reason why a link was refused. Its `Display` output is a message for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The input does not start with [`MAGIC`], or the hello has unknown flags.
    Stranger,
    /// A system's name is empty, too long, or not plain letters, digits, `-` and `_`.
    Name,
    /// The peer runs a different system.
    OtherSystem {
        /// The peer's system name, at most [`SYSTEM_MAX`] bytes.
        theirs: String,
        /// This node's system name.
        ours: String,
    },
    /// The peer uses a newer protocol version.
    Newer {
        /// The peer's version.
        theirs: u16,
        /// The newest version that this node supports.
        ours: u16,
    },
    /// This node has a cluster key, but the peer has none.
    Keyless,
    /// The peer has a cluster key, but this node has none.
    Keyed,
    /// The peer has a different cluster key.
    OtherKey,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Stranger => {
                f.write_str("the peer on the link port is not a node: check that no client is configured to use this port")
            }
            Refusal::Name => f.write_str("a node sent a malformed system name in its handshake"),
            Refusal::OtherSystem { theirs, ours } => {
                write!(f, "a node of system '{theirs}' connected to system '{ours}': check its list of nodes")
            }
            Refusal::Newer { theirs, ours } => {
                write!(
                    f,
                    "the other node uses protocol version {theirs}, but this node uses version {ours}: upgrade this node first"
                )
            }
            Refusal::Keyless => write!(f, "this node has a cluster key, but the other node has none: give both the same {}", cluster_key()),
            Refusal::Keyed => write!(f, "the other node has a cluster key, but this node has none: give both the same {}", cluster_key()),
            Refusal::OtherKey => {
                write!(f, "the other node has a different cluster key: give both the same {}", cluster_key())
            }
        }
    }
}

impl std::error::Error for Refusal {}

/// Reads the peer's hello and checks it against `ours`. Older versions are accepted here, and each system decides
/// whether it can still read messages of an older version.
pub fn read_hello<'a>(bytes: &'a [u8], ours: &Hello<'_>) -> Outcome<Hello<'a>, Refusal> {
    read_numbered_hello(bytes, ours).map(|(hello, _)| hello)
}

/// Like [`read_hello`], but also returns the link number if the hello has one.
pub fn read_numbered_hello<'a>(
    bytes: &'a [u8],
    ours: &Hello<'_>,
) -> Outcome<(Hello<'a>, Option<u64>), Refusal> {
    let magic = bytes.len().min(MAGIC.len());
    if bytes[..magic] != MAGIC[..magic] {
        return Outcome::Fault(Refusal::Stranger);
    }
    if magic < MAGIC.len() {
        return Outcome::Partial { need: magic + 1 };
    }
    let Some((fixed, rest)) = bytes.split_first_chunk::<HELLO_FIXED>() else {
        return Outcome::Partial { need: HELLO_FIXED };
    };
    let [_, _, _, _, v0, v1, n0, n1, c0, c1, length] = *fixed;
    let length = usize::from(length);
    if length == 0 || length > SYSTEM_MAX {
        return Outcome::Fault(Refusal::Name);
    }
    let Some(name) = rest.get(..length) else {
        return Outcome::Partial { need: HELLO_FIXED + length };
    };
    let plain = name.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    let system = match std::str::from_utf8(name) {
        Ok(system) if plain => system,
        _ => return Outcome::Fault(Refusal::Name),
    };
    let version = u16::from_be_bytes([v0, v1]);
    if system != ours.system {
        let (theirs, ours) = (system.to_owned(), ours.system.to_owned());
        return Outcome::Fault(Refusal::OtherSystem { theirs, ours });
    }
    if version > ours.version {
        return Outcome::Fault(Refusal::Newer { theirs: version, ours: ours.version });
    }
    let end = HELLO_FIXED + length;
    let Some(&flags) = bytes.get(end) else { return Outcome::Partial { need: end + 1 } };
    if flags & !(CHALLENGED | NUMBERED) != 0 {
        return Outcome::Fault(Refusal::Stranger);
    }
    match (flags & CHALLENGED != 0, ours.challenge.is_some()) {
        (false, true) => return Outcome::Fault(Refusal::Keyless),
        (true, false) => return Outcome::Fault(Refusal::Keyed),
        (true, true) | (false, false) => {}
    }
    let challenge_end = end + 1 + if flags & CHALLENGED != 0 { CHALLENGE } else { 0 };
    let used = challenge_end + if flags & NUMBERED != 0 { NUMBER } else { 0 };
    if bytes.len() < used {
        return Outcome::Partial { need: used };
    }
    let challenge = bytes[end + 1..challenge_end].first_chunk::<CHALLENGE>().copied();
    let number = bytes[challenge_end..used].first_chunk::<NUMBER>().map(|bytes| u64::from_be_bytes(*bytes));
    let (node, core) = (u16::from_be_bytes([n0, n1]), u16::from_be_bytes([c0, c1]));
    Outcome::Done { value: (Hello { system, version, node, core, challenge }, number), used }
}

/// Appends a hello. Panics if the system name is empty or longer than [`SYSTEM_MAX`] bytes.
pub fn write_hello(into: &mut Vec<u8>, hello: &Hello<'_>) {
    write_numbered_hello(into, hello, None);
}

/// Like [`write_hello`], but with an optional link number.
pub fn write_numbered_hello(into: &mut Vec<u8>, hello: &Hello<'_>, number: Option<u64>) {
    let name = hello.system.as_bytes();
    assert!((1..=SYSTEM_MAX).contains(&name.len()), "invalid system name length: {} bytes", name.len());
    into.extend_from_slice(&MAGIC);
    into.extend_from_slice(&hello.version.to_be_bytes());
    into.extend_from_slice(&hello.node.to_be_bytes());
    into.extend_from_slice(&hello.core.to_be_bytes());
    into.push(name.len() as u8);
    into.extend_from_slice(name);
    let challenged = if hello.challenge.is_some() { CHALLENGED } else { 0 };
    into.push(challenged | if number.is_some() { NUMBERED } else { 0 });
    into.extend_from_slice(hello.challenge.as_ref().map_or(&[], |challenge| &challenge[..]));
    into.extend(number.into_iter().flat_map(u64::to_be_bytes));
}

/// The size limits for a message on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of an archive in bytes.
    pub archive_max: usize,
    /// The maximum size of a blob in bytes.
    pub blob_max: usize,
}

impl Default for Limits {
    /// Allows archives of 4 MiB and blobs of 17 MiB. The archive limit is large enough for the largest entry of a
    /// replicated log, and the blob limit for the largest value (16 MiB). Both leave room for metadata.
    fn default() -> Self {
        Limits { archive_max: 4 * 1024 * 1024, blob_max: 17 * 1024 * 1024 }
    }
}

/// An invalid message, after which the link must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseError {
    /// The header has unknown flags, nonzero reserved bytes, or a blob length without the blob flag.
    Header,
    /// An archive longer than allowed.
    ArchiveLength(u32),
    /// A blob longer than allowed.
    BlobLength(u32),
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header => f.write_str("a message on a link has a malformed header"),
            Self::ArchiveLength(length) => {
                write!(f, "a message of {length} bytes on a link is over the limit")
            }
            Self::BlobLength(length) => write!(f, "a blob of {length} bytes on a link is over the limit"),
        }
    }
}

impl std::error::Error for ParseError {}

/// A message received on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    /// The destination core. The receiver must check that it exists.
    pub to: u16,
    /// The archive, which is not necessarily aligned in memory.
    pub archive: &'a [u8],
    /// The attached blob, if any, which occupies the last bytes of the message.
    pub blob: Option<&'a [u8]>,
}

impl Message<'_> {
    /// Returns the range of the blob within the input, so that the caller can share the buffer instead of copying it.
    pub fn blob_range(&self) -> Option<Range<usize>> {
        let start = HEADER + self.archive.len();
        self.blob.map(|blob| start..start + blob.len())
    }
}

/// Reads the first message in `bytes`, which must hold all unconsumed input. The parser is stateless and rereads the
/// header on each call. If the header has arrived but the message is incomplete, the `need` of `Outcome::Partial` is
/// the size of the whole message.
#[inline]
pub fn read<'a>(bytes: &'a [u8], limits: &Limits) -> Outcome<Message<'a>, ParseError> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER>() else {
        return Outcome::Partial { need: HEADER };
    };
    let [a0, a1, a2, a3, b0, b1, b2, b3, t0, t1, f0, f1, reserved @ ..] = *header;
    let archive = u32::from_le_bytes([a0, a1, a2, a3]);
    let blob = u32::from_le_bytes([b0, b1, b2, b3]);
    let flags = u16::from_le_bytes([f0, f1]);
    if flags & !FLAG_BLOB != 0 || reserved != [0; 4] || (flags == 0 && blob != 0) {
        return Outcome::Fault(ParseError::Header);
    }
    if archive as usize > limits.archive_max {
        return Outcome::Fault(ParseError::ArchiveLength(archive));
    }
    if blob as usize > limits.blob_max {
        return Outcome::Fault(ParseError::BlobLength(blob));
    }
    let length = archive as usize + blob as usize;
    let Some(body) = rest.get(..length) else {
        return Outcome::Partial { need: HEADER + length };
    };
    let (archive, blob) = body.split_at(archive as usize);
    let blob = (flags == FLAG_BLOB).then_some(blob);
    let value = Message { to: u16::from_le_bytes([t0, t1]), archive, blob };
    Outcome::Done { value, used: HEADER + length }
}

/// Returns the header of a message for core `to`, given the lengths of its archive and optional blob. Panics if either
/// length exceeds `u32::MAX`.
#[inline]
pub fn header(to: u16, archive: usize, blob: Option<usize>) -> [u8; HEADER] {
    let blob_length = blob.unwrap_or(0);
    assert!(
        archive.max(blob_length) <= u32::MAX as usize,
        "link message too long: archive of {archive} bytes, blob of {blob_length} bytes"
    );
    let flags = if blob.is_some() { FLAG_BLOB } else { 0 };
    let mut bytes = [0; HEADER];
    bytes[0..4].copy_from_slice(&(archive as u32).to_le_bytes());
    bytes[4..8].copy_from_slice(&(blob_length as u32).to_le_bytes());
    bytes[8..10].copy_from_slice(&to.to_le_bytes());
    bytes[10..12].copy_from_slice(&flags.to_le_bytes());
    bytes
}
