//! Lets both ends of a link between nodes prove that they know the cluster key, without sending the key. Each end puts
//! a challenge in its hello (the first message on the link), and then sends a proof, which is an HMAC (RFC 2104) over
//! both hellos.
//!
//! A proof covers the sender's role (dialler or acceptor) and every field of both hellos, including the challenge, the
//! node, the core, the system and the version. A proof therefore cannot be replayed on another link or reflected back
//! to its sender. Later traffic is protected only if the link then switches to [TLS](crate::link_tls).
//!
//! The dialler is the end that opened the connection. It sends its hello, the acceptor replies with its own hello and
//! proof, and then the dialler sends its proof. Ordinary messages follow after this handshake.

use crate::link::{self, Hello};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;

pub use crate::link::{CHALLENGE, Challenge};

/// The length of a proof in bytes.
pub const PROOF: usize = 32;
/// The minimum key length in bytes. A shorter key could be brute-forced from one captured handshake.
pub const KEY_MIN: usize = 16;

/// The role of one end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end that opened the connection.
    Dialler,
    /// The end that accepted the connection.
    Acceptor,
}

/// The shared key of a cluster. Its `Debug` output hides the key.
#[derive(Clone)]
pub struct Key {
    bytes: Box<[u8]>,
    accepted: Option<Box<Key>>,
}

impl Key {
    /// Creates a key, ignoring surrounding whitespace, which an editor may have added. Returns `None` if fewer than
    /// [`KEY_MIN`] bytes remain.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.trim_ascii();
        (bytes.len() >= KEY_MIN).then(|| Self { bytes: bytes.into(), accepted: None })
    }

    /// Returns a key that also accepts the proofs and certificates that are made with `other`. It never makes any with
    /// `other`. Two nodes can link if each accepts the key of the other, so a cluster can change its key node by node.
    #[must_use]
    pub fn also_accepting(self, other: Self) -> Self {
        Self { accepted: Some(Box::new(other)), ..self }
    }

    /// Returns this key, followed by the other keys that it accepts.
    pub fn accepted(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |key| key.accepted.as_deref())
    }

    fn mac(&self, end: End, dialler: &Hello<'_>, acceptor: &Hello<'_>) -> Hmac<Sha256> {
        let mut transcript = vec![match end {
            End::Dialler => b'd',
            End::Acceptor => b'a',
        }];
        link::write_hello(&mut transcript, dialler);
        link::write_hello(&mut transcript, acceptor);
        self.hmac(&transcript)
    }

    fn hmac(&self, message: &[u8]) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.bytes).expect("HMAC takes keys of every length");
        mac.chain_update(message)
    }

    /// Derives the private key of the cluster's certificate authority, as the HMAC of a fixed label. A handshake cannot
    /// reveal the private key: a proof is also an HMAC under the cluster key, but a proof's input never begins with the
    /// same byte as the label.
    #[must_use]
    pub fn authority_seed(&self) -> [u8; 32] {
        self.hmac(b"ringwise certificate authority 1").finalize().into_bytes().into()
    }

    /// Derives the key that encrypts stored secrets. No handshake can reveal it, and it is independent of
    /// [`authority_seed`](Self::authority_seed).
    #[must_use]
    pub fn storage_seed(&self) -> [u8; 32] {
        self.hmac(b"ringwise stored secrets 1").finalize().into_bytes().into()
    }

    /// Computes the proof that `end` sends to show that it knows the key.
    #[must_use]
    pub fn proof(&self, end: End, dialler: &Hello<'_>, acceptor: &Hello<'_>) -> [u8; PROOF] {
        self.mac(end, dialler, acceptor).finalize().into_bytes().into()
    }

    /// Verifies the proof sent by `end`, in constant time.
    #[must_use]
    pub fn is_proved(
        &self,
        end: End,
        dialler: &Hello<'_>,
        acceptor: &Hello<'_>,
        proof: &[u8; PROOF],
    ) -> bool {
        self.accepted().any(|key| key.mac(end, dialler, acceptor).verify_slice(proof).is_ok())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(…)")
    }
}
