//! Authenticated links between nodes, for clusters in which the set of node addresses changes at run time.
//!
//! [`Peers`] is a component that one core of a service owns, like `web::HttpServer`. It keeps a link to each address
//! that the service passes to `set_addresses`, and accepts links from any node that knows the cluster key. A link is an
//! ordinary connection that carries messages in both directions, in order, until it goes down. A link is identified by
//! its `ConnId`, so the service gets back-pressure from `Context::writable_bytes` and `Service::on_writable`. A link
//! does not identify the other node, so a service usually sends its identity in the first message.
//!
//! A link uses the mutual TLS of the cluster if both ends have enabled it with [`Peers::set_tls`].

#![forbid(unsafe_code)]

mod handshake;

use core::ops::RangeInclusive;
use core::time::Duration;
use handshake::{Handshake, Purpose};
use machine::{Address, ConnId, Context, Dial, Input, TlsRole};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use wire::cluster_auth::{End, Key};
use wire::link_tls::LinkTls;

/// The interval at which the service must call [`Peers::tick`].
pub const TICK: Duration = Duration::from_millis(100);
/// While an address has no link, it is dialled at least once in this many ticks.
pub const REDIAL_TICKS: u64 = DIAL_TIMEOUT_TICKS as u64 + REDIAL_TICKS_MAX as u64;
/// The maximum length of a message in bytes. A longer message ends the link.
pub const MESSAGE_MAX: usize = 8 << 20;

/// A link is closed after this many ticks without input. The limit is in ticks, because ticks stop while a process is paused. With a limit
/// on elapsed time, a node that resumes after a pause would close its links before reading the input that arrived meanwhile.
const SILENT_TICKS_MAX: u32 = 20;
/// After this many ticks without output, an empty message is sent to keep the link alive.
const KEEP_ALIVE_TICKS: u32 = 5;
/// The wait before an address is dialled again grows by one tick with each failure, up to this number.
const REDIAL_TICKS_MAX: u32 = 4;
const DIAL_TIMEOUT_TICKS: u32 = 10;
/// The maximum number of incomplete handshakes. Further connections are closed immediately.
const HANDSHAKES_MAX: usize = 256;
/// A part of a message with at least this many bytes is sent at once, because a system call costs less than buffering it.
const WRITE_THROUGH_MIN: usize = 64 * 1024;

/// An event that the service must handle.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event<'a> {
    /// The handshake is complete, and the link carries messages from now on. With TLS, messages wait until the other node's
    /// certificate has been verified, and the connection ends if that fails.
    Up {
        /// The newest protocol version that both nodes support.
        version: u16,
    },
    /// A message from the other node.
    Message(&'a [u8]),
    /// The link was closed, because the other end has a different key, is not a compatible node, or has violated the protocol.
    Refused {
        /// The address that was dialled, or the source address of an accepted connection.
        peer: Address,
        /// A sentence for the operator.
        why: String,
    },
}

/// The links of one core.
#[derive(Debug)]
pub struct Peers {
    system: &'static str,
    versions: RangeInclusive<u16>,
    key: Key,
    tls: LinkTls,
    /// A SHA-256 hasher that has already been fed the `secret` argument of `new`. Each challenge is computed by hashing
    /// that secret followed by the handshake's number.
    challenges: Sha256,
    handshakes: u64,
    /// The message that was passed to `with_stall_message`, if any, with its length prefix.
    stall_frame: Option<Box<[u8]>>,
    targets: BTreeMap<(Address, Purpose), Target>,
    links: BTreeMap<ConnId, Link>,
}

/// An address to which a link is kept.
#[derive(Debug, Default)]
struct Target {
    link: Option<ConnId>,
    failures: u32,
    ticks_until_dial: u32,
}

#[derive(Debug)]
struct Link {
    address: Address,
    end: End,
    purpose: Purpose,
    /// `None` once the link is up.
    handshake: Option<Box<Handshake>>,
    is_encrypted: bool,
    /// Whether the link's handshake, and its TLS handshake if it has one, have succeeded. With TLS, this is not known
    /// until the first decrypted input has arrived.
    is_established: bool,
    silent_ticks: u32,
    idle_ticks: u32,
}

impl Peers {
    /// Creates the component without links. `versions` are the protocol versions that this node supports. A new release
    /// can be rolled out node by node if its range includes the version of the previous release. The handshake
    /// challenges are derived from `secret`, so it must be unpredictable, and different on every start.
    #[must_use]
    pub fn new(system: &'static str, versions: RangeInclusive<u16>, key: Key, secret: &[u8; 32]) -> Self {
        let challenges = Sha256::new_with_prefix(secret);
        Self {
            system,
            versions,
            key,
            tls: LinkTls::Off,
            challenges,
            handshakes: 0,
            stall_frame: None,
            targets: BTreeMap::new(),
            links: BTreeMap::new(),
        }
    }

    /// Makes the other nodes receive `message` repeatedly while this core is stuck in a long event, so that they can distinguish a busy
    /// node from a dead one. The message travels on an extra link to each address, for which no [`Event::Up`] is reported. See
    /// `Context::send_when_stalled`.
    #[must_use]
    pub fn with_stall_message(self, message: &[u8]) -> Self {
        Self { stall_frame: Some([&(message.len() as u32).to_be_bytes(), message].concat().into()), ..self }
    }

    /// Sets the TLS mode for new links. The default is `Off`. TLS must not be turned on or off once there are links. `Auto` normally makes
    /// TLS mandatory once all members of the cluster use TLS. Here it acts like `Optional`, because this component does not know the
    /// members.
    pub fn set_tls(&mut self, mode: LinkTls) {
        self.tls = mode;
    }

    /// Returns whether a link uses TLS.
    #[must_use]
    pub fn is_encrypted(&self, link: ConnId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_encrypted)
    }

    /// Gives an accepted connection back to the service and returns its source address, so that another protocol can
    /// share the link port. If any input of the connection has already been consumed, this component keeps the
    /// connection and returns `None`.
    pub fn release(&mut self, conn: ConnId) -> Option<Address> {
        if !self.links.get(&conn)?.handshake.as_ref()?.awaits_hello_of_dialler() {
            return None;
        }
        self.links.remove(&conn).map(|link| link.address)
    }

    /// Returns whether a connection's input starts with a hello (the first message of a handshake) that names the `system` passed
    /// to `new`. With [`release`](Self::release), this lets two components share a port.
    #[must_use]
    pub fn is_addressed_by(&self, bytes: &[u8]) -> bool {
        handshake::is_hello_for(self.system, bytes)
    }

    /// Returns the links that this node has dialled, but whose address has since been removed with `set_addresses`.
    #[must_use]
    pub fn unwanted(&self) -> Vec<ConnId> {
        let is_unwanted = |link: &Link| {
            link.end == End::Dialler && !self.targets.contains_key(&(link.address.clone(), link.purpose))
        };
        self.links.iter().filter(|(_, link)| is_unwanted(link)).map(|(conn, _)| *conn).collect()
    }

    /// Restarts the timeout after which a link without input is closed. Call it when the other node is known to be running.
    pub fn keep_alive(&mut self, link: ConnId) {
        self.links.get_mut(&link).into_iter().for_each(|link| link.silent_ticks = 0);
    }

    /// Replaces the addresses to which links are kept. Host names are resolved at each dial. A link to a removed address stays up until
    /// either end closes it, but is not dialled again.
    pub fn set_addresses(&mut self, addresses: &[Address], cx: &mut impl Context) {
        self.targets.retain(|(address, _), _| addresses.contains(address));
        let purposes = [Some(Purpose::Messages), self.stall_frame.as_ref().map(|_| Purpose::Stalls)];
        for target in addresses
            .iter()
            .flat_map(|address| purposes.into_iter().flatten().map(|purpose| (address.clone(), purpose)))
        {
            if !self.targets.contains_key(&target) {
                self.dial(target, cx);
            }
        }
    }

    /// Takes a connection that the service's link listener has accepted.
    pub fn accept(&mut self, conn: ConnId, from: Address, cx: &mut impl Context) {
        if self.links.values().filter(|link| link.handshake.is_some()).count() >= HANDSHAKES_MAX {
            return cx.abort(conn);
        }
        self.add(conn, (from, Purpose::Messages), End::Acceptor, cx);
    }

    /// Returns whether a connection is one of these links.
    #[must_use]
    pub fn owns(&self, conn: ConnId) -> bool {
        self.links.contains_key(&conn)
    }

    /// Returns the other end's address, and whether this node dialled the link (true) or accepted it (false).
    #[must_use]
    pub fn address(&self, link: ConnId) -> Option<(&Address, bool)> {
        self.links.get(&link).map(|link| (&link.address, link.end == End::Dialler))
    }

    /// Returns whether an accepted link is waiting for the dialler to prove that it knows the key. A dialler with a
    /// different key closes the link at this point, so a close in this state suggests a key mismatch.
    #[must_use]
    pub fn awaits_proof(&self, link: ConnId) -> bool {
        self.links
            .get(&link)
            .and_then(|link| link.handshake.as_ref())
            .is_some_and(|handshake| handshake.awaits_proof_of_dialler())
    }

    /// Returns the next event in a link's input. Call it until it returns `None`.
    pub fn read<'a>(
        &mut self,
        conn: ConnId,
        input: &mut Input<'a>,
        cx: &mut impl Context,
    ) -> Option<Event<'a>> {
        let link = self.links.get_mut(&conn)?;
        let why = if let Some(handshake) = &mut link.handshake {
            let mut output = Vec::new();
            let result = handshake.read(&self.key, &self.versions, self.tls, input, &mut output);
            cx.write(conn, &output);
            match result {
                Ok(agreed) => {
                    let (version, uses_tls) = agreed?;
                    link.is_encrypted = uses_tls;
                    if uses_tls {
                        let role = if link.end == End::Dialler { TlsRole::Client } else { TlsRole::Server };
                        cx.start_link_tls(conn, role, input);
                    }
                    (link.purpose, link.handshake) = (handshake.purpose(), None);
                    link.is_established = !uses_tls;
                    if uses_tls && link.end == End::Acceptor {
                        // Send an empty message. When the dialler has decrypted it, the dialler knows that the TLS
                        // handshake has succeeded, and resets its redial backoff.
                        cx.write(conn, &0_u32.to_be_bytes());
                    }
                    if link.purpose == Purpose::Messages {
                        return Some(Event::Up { version });
                    }
                    if link.end == End::Dialler {
                        cx.send_when_stalled(conn, self.stall_frame.as_deref());
                    }
                    return self.read(conn, input, cx);
                }
                Err(why) => why,
            }
        } else {
            link.silent_ticks = 0;
            link.is_established |= !input.bytes().is_empty();
            loop {
                match input.frame(MESSAGE_MAX) {
                    Ok(Some([])) => {}
                    Ok(message) => return message.map(Event::Message),
                    Err(length) => break format!("the other node has sent a message of {length} bytes"),
                }
            }
        };
        let peer = link.address.clone();
        self.close(conn, cx);
        Some(Event::Refused { peer, why })
    }

    /// Sends the concatenation of `parts` as one message. The message is dropped if it is empty, or if the link is not up.
    ///
    /// # Panics
    /// Panics if the message is longer than [`MESSAGE_MAX`].
    pub fn send(&mut self, conn: ConnId, parts: &[&[u8]], cx: &mut impl Context) {
        let Some(link) = self.links.get_mut(&conn).filter(|link| link.handshake.is_none()) else { return };
        let length: usize = parts.iter().map(|part| part.len()).sum();
        assert!(length <= MESSAGE_MAX, "a message of {length} bytes is too long for a link");
        link.idle_ticks = 0;
        cx.write(conn, &(length as u32).to_be_bytes());
        for part in parts {
            if part.len() >= WRITE_THROUGH_MIN {
                cx.write_through(conn, part);
            } else {
                cx.write(conn, part);
            }
        }
    }

    /// Closes a link. If this node dialled the link and its address has not been removed, the address is dialled again. Also call this when
    /// the runtime reports that the connection has ended, or that the other end has shut down its write side.
    pub fn close(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(link) = self.links.remove(&conn) else { return };
        cx.abort(conn);
        if let Some(target) = self
            .targets
            .get_mut(&(link.address.clone(), link.purpose))
            .filter(|target| target.link == Some(conn))
        {
            let failures = if link.is_established { 0 } else { target.failures };
            *target = Target {
                link: None,
                failures: (failures + 1).min(REDIAL_TICKS_MAX),
                ticks_until_dial: failures,
            };
            // A host name may lead to another node when it is dialled again, and the stall messages must follow it there.
            let stalls = self.targets.get(&(link.address, Purpose::Stalls)).and_then(|target| target.link);
            if let Some(stalls) =
                stalls.filter(|it| self.links.get(it).is_some_and(|it| it.handshake.is_none()))
            {
                self.close(stalls, cx);
            }
        }
    }

    /// Dials addresses that have no link, sends keep-alive messages on idle links, and closes links that have received
    /// nothing for too long. Returns the closed links.
    pub fn tick(&mut self, cx: &mut impl Context) -> Vec<ConnId> {
        let mut silent = Vec::new();
        for conn in self.links.keys().copied().collect::<Vec<_>>() {
            let Some(link) = self.links.get_mut(&conn) else { continue };
            // On a link for stall messages, the dialler sends no keep-alive messages. The acceptor therefore has no silence timeout. The
            // dialler still receives the acceptor's keep-alive messages, so it notices when the link fails.
            let is_for_stalls = link.purpose == Purpose::Stalls;
            link.silent_ticks += u32::from(!(is_for_stalls && link.end == End::Acceptor));
            link.idle_ticks += u32::from(!(is_for_stalls && link.end == End::Dialler));
            if link.silent_ticks > SILENT_TICKS_MAX {
                self.close(conn, cx);
                silent.push(conn);
            } else if link.idle_ticks >= KEEP_ALIVE_TICKS {
                self.send(conn, &[], cx);
            }
        }
        let mut due = Vec::new();
        for (address, target) in self.targets.iter_mut().filter(|(_, target)| target.link.is_none()) {
            target.ticks_until_dial = target.ticks_until_dial.saturating_sub(1);
            due.extend((target.ticks_until_dial == 0).then(|| address.clone()));
        }
        due.into_iter().for_each(|address| self.dial(address, cx));
        silent
    }

    fn dial(&mut self, target: (Address, Purpose), cx: &mut impl Context) {
        let conn = cx.dial(Dial {
            to: target.0.clone(),
            from: None,
            tls: None,
            by: cx.now() + TICK * DIAL_TIMEOUT_TICKS,
        });
        self.targets.entry(target.clone()).or_default().link = Some(conn);
        self.add(conn, target, End::Dialler, cx);
    }

    fn add(&mut self, conn: ConnId, (address, purpose): (Address, Purpose), end: End, cx: &mut impl Context) {
        self.handshakes += 1;
        let challenge = self.challenges.clone().chain_update(self.handshakes.to_le_bytes()).finalize().into();
        let challenge = self.tls.mark(challenge);
        let mut output = Vec::new();
        let handshake =
            Handshake::begin(end, purpose, self.system, *self.versions.end(), challenge, &mut output);
        cx.write(conn, &output);
        self.links.insert(
            conn,
            Link {
                address,
                end,
                purpose,
                handshake: Some(Box::new(handshake)),
                is_encrypted: false,
                is_established: false,
                silent_ticks: 0,
                idle_ticks: 0,
            },
        );
    }
}
