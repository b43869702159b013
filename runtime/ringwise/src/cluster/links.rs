//! The links of one core.
//!
//! Each core dials every other node, and that node moves the connection to its core with the same number, or to that number modulo its
//! cores. Nodes with equally many cores place a partition on the same core, so their messages never cross cores. Two such cores have two
//! connections. Both prefer the one that the lower node has dialled, so that replies carry TCP's acknowledgements.
//!
//! The dialled link is also the failure detector, which all partitions of the core share.

use super::config::Config;
use super::error::{Error, invalid_data};
use super::handshake::{Credentials, Secured};
use super::link::{Link, Outcome, Responder, SILENT_TICKS_MAX};
use crate::executor::LocalCore;
use crate::logger::report_failure;
use crate::net::{TcpListener, TcpStream};
use crate::sync::{Notify, Semaphore};
use crate::task::{cores, current_core, spawn};
use crate::time::{Instant, sleep, timeout, timeout_at};
use machine::{CoreId, TlsRole};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;
use wire::cluster_auth::End;

/// Further connections are closed while this many have not proved that they know the key.
const HANDSHAKES_MAX: usize = 1024;
/// The pause before a node is dialled again grows by one tick with each failure, up to this number.
const REDIAL_TICKS_MAX: u32 = 8;
/// A handshake may take this many failure timeouts, because it has several round trips.
const HANDSHAKE_TIMEOUTS: u32 = 3;

/// The receiver of one channel on one core.
pub(super) trait Handler {
    /// Handles a message, or a call if there is a responder.
    fn on_message(&self, from: u16, body: &[u8], responder: Option<Responder>);
    /// Called when [`Links::is_up`] has changed for a node.
    fn on_link(&self, _node: u16, _is_up: bool) {}
}

#[derive(Default)]
struct Peer {
    /// The addresses that are dialled in turn. A node without any is not dialled.
    addresses: Vec<String>,
    has_dialler: bool,
    dialled: Option<Rc<Link>>,
    accepted: Vec<Rc<Link>>,
}

pub(super) struct Links {
    pub(super) config: Arc<Config>,
    /// `None` if the node has no peers.
    credentials: Option<Credentials>,
    peers: RefCell<BTreeMap<u16, Peer>>,
    handlers: RefCell<BTreeMap<u64, Rc<dyn Handler>>>,
    /// Notified when a link has come up or may have room.
    room: Rc<Notify>,
}

impl Links {
    /// Creates the links of this core.
    pub(super) fn start(config: Arc<Config>, credentials: Option<Credentials>) -> Rc<Self> {
        let (peers, handlers, room) = Default::default();
        let links = Rc::new(Self { config, credentials, peers, handlers, room });
        LocalCore::current().attach(links.clone());
        links
    }

    pub(super) fn local() -> Option<Rc<Self>> {
        LocalCore::current().attachment()
    }

    /// Returns false if the channel already has a handler.
    pub(super) fn register(&self, channel: u64, handler: Rc<dyn Handler>) -> bool {
        let mut handlers = self.handlers.borrow_mut();
        !handlers.contains_key(&channel) && handlers.insert(channel, handler).is_none()
    }

    /// Sets the nodes that are dialled. The configured address of a node is tried too, because the node may have moved.
    pub(super) fn set_addresses<'a>(self: &Rc<Self>, nodes: impl Iterator<Item = (u16, &'a str)>) {
        let Some(credentials) = &self.credentials else { return };
        let mut peers = self.peers.borrow_mut();
        peers.values_mut().for_each(|peer| peer.addresses.clear());
        for (node, address) in nodes.filter(|(node, _)| *node != self.config.node) {
            let peer = peers.entry(node).or_default();
            let known = [address, self.config.address_of(node).unwrap_or_default()];
            peer.addresses.extend(known.into_iter().filter(|address| !address.is_empty()).map(str::to_owned));
            if !std::mem::replace(&mut peer.has_dialler, true) {
                spawn(self.clone().keep_dialling(node, credentials.clone()));
            }
        }
    }

    /// Returns whether the link that this core has dialled is up.
    pub(super) fn is_up(&self, node: u16) -> bool {
        self.peers.borrow().get(&node).is_some_and(|peer| peer.dialled.is_some())
    }

    pub(super) fn to(&self, node: u16) -> Option<Rc<Link>> {
        let peers = self.peers.borrow();
        let Peer { dialled, accepted, .. } = peers.get(&node)?;
        let (dialled, accepted) = (dialled.as_ref(), accepted.last());
        if node < self.config.node { accepted.or(dialled) } else { dialled.or(accepted) }.cloned()
    }

    /// Waits until a call of this node can be made at once. Returns false if the deadline passes first.
    pub(super) async fn wait_for_room(&self, node: u16, channel: u64, deadline: Instant) -> bool {
        while node != self.config.node && !self.to(node).is_some_and(|link| link.has_room(channel)) {
            if timeout_at(deadline, self.room.notified()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Makes one call of any node, including this one. It waits for a link with room, and is never repeated.
    pub(super) async fn call(&self, node: u16, channel: u64, body: &[u8], deadline: Instant) -> Outcome {
        if !self.wait_for_room(node, channel, deadline).await {
            return Err(Error::Unavailable);
        }
        let reply = self.to(node).map(|link| link.call(channel, body)).unwrap_or_else(|| {
            let (responder, reply) = Responder::local();
            self.deliver(node, channel, body, Some(responder));
            reply
        });
        timeout_at(deadline, reply).await.unwrap_or(Err(Error::Unknown))
    }

    fn deliver(&self, from: u16, channel: u64, body: &[u8], responder: Option<Responder>) {
        let handler = self.handlers.borrow().get(&channel).cloned();
        match handler {
            Some(handler) => handler.on_message(from, body, responder),
            None => responder.into_iter().for_each(Responder::refuse),
        }
    }

    async fn keep_dialling(self: Rc<Self>, node: u16, credentials: Credentials) {
        let (mut failures, mut reported) = (0_usize, String::new());
        while let Some(address) = self.next_address(node, failures) {
            let dial = async {
                let mut stream = TcpStream::connect(&address).await?;
                let theirs = credentials.authenticate(&mut stream, End::Dialler).await?.node;
                if theirs != node {
                    return Err(invalid_data(format!(
                        "node {theirs} listens there: check the lists of nodes"
                    )));
                }
                credentials.encrypt(stream, TlsRole::Client).await
            };
            match self.within_handshake_timeout(dial).await {
                Ok(secured) => {
                    (failures, reported) = (0, String::new());
                    self.serve(node, End::Dialler, secured).await;
                }
                Err(error) => {
                    failures += 1;
                    let problem = format!("cannot link to node {node}: {error}");
                    if current_core() == CoreId(0) && problem != reported {
                        let is_refusal = error.kind() == ErrorKind::InvalidData;
                        let level = if is_refusal { log::Level::Warn } else { log::Level::Info };
                        report_failure(level, module_path!(), format_args!("{problem}"));
                    }
                    reported = problem;
                }
            }
            sleep(self.config.tick() * (failures as u32).clamp(1, REDIAL_TICKS_MAX)).await;
        }
    }

    /// Returns whether another process answers at this address with this node's number.
    pub(super) async fn has_twin_at(&self, address: &str) -> bool {
        let Some(credentials) = &self.credentials else { return false };
        let probe = async {
            let mut stream = TcpStream::connect(address).await?;
            Ok(credentials.is_from_twin(&credentials.authenticate(&mut stream, End::Dialler).await?))
        };
        self.within_handshake_timeout(probe).await.unwrap_or(false)
    }

    fn next_address(&self, node: u16, failures: usize) -> Option<String> {
        let mut peers = self.peers.borrow_mut();
        let peer = peers.get_mut(&node)?;
        peer.has_dialler = !peer.addresses.is_empty();
        Some(peer.addresses[failures.checked_rem(peer.addresses.len())?].clone())
    }

    async fn within_handshake_timeout<R>(&self, step: impl Future<Output = io::Result<R>>) -> io::Result<R> {
        timeout(self.config.failure_timeout * HANDSHAKE_TIMEOUTS, step).await?
    }

    /// Accepts the links of all cores. The dialler reports a failed handshake, because anybody can connect to the port.
    pub(super) async fn accept(self: Rc<Self>, listener: TcpListener) {
        let Some(credentials) = &self.credentials else { return };
        let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        loop {
            let Ok((mut stream, _)) = listener.accept().await else { continue };
            let Ok(permit) = handshakes.clone().try_acquire_owned() else { continue };
            let (links, credentials) = (self.clone(), credentials.clone());
            spawn(async move {
                let hello =
                    links.within_handshake_timeout(credentials.authenticate(&mut stream, End::Acceptor));
                let Some(theirs) = hello.await.ok().filter(|theirs| theirs.node != links.config.node) else {
                    return;
                };
                drop(permit);
                stream.move_to(CoreId(theirs.core % cores().count() as u16), async move |stream| {
                    let links = Self::local().expect("every core has links before the port is served");
                    let encrypted =
                        links.within_handshake_timeout(credentials.encrypt(stream, TlsRole::Server));
                    if let Ok(secured) = encrypted.await {
                        links.serve(theirs.node, End::Acceptor, secured).await;
                    }
                });
            });
        }
    }

    async fn serve(&self, node: u16, end: End, secured: Secured) {
        let link = Link::new(self.room.clone());
        self.change_peer(node, end, |peer| match end {
            End::Dialler => peer.dialled = Some(link.clone()),
            End::Acceptor => peer.accepted.push(link.clone()),
        });
        let deliver = |channel, body: &[u8], responder| self.deliver(node, channel, body, responder);
        if let Err(error) = link.run(secured, &deliver).await {
            log::debug!("a link with node {node} has failed: {error}");
        }
        self.change_peer(node, end, |peer| match end {
            End::Dialler => peer.dialled = None,
            End::Acceptor => peer.accepted.retain(|other| !Rc::ptr_eq(other, &link)),
        });
    }

    fn change_peer(&self, node: u16, end: End, change: impl FnOnce(&mut Peer)) {
        change(self.peers.borrow_mut().entry(node).or_default());
        self.room.notify_waiters();
        if end == End::Dialler {
            let is_up = self.is_up(node);
            if current_core() == CoreId(0) {
                log::info!("the link to node {node} is {}", if is_up { "up" } else { "down" });
            }
            self.handlers.borrow().values().for_each(|handler| handler.on_link(node, is_up));
        }
    }

    /// Ticks all links, so that their keep-alive frames share one wake-up.
    pub(super) async fn watch(self: Rc<Self>) {
        while self.credentials.is_some() {
            sleep(self.config.failure_timeout / SILENT_TICKS_MAX).await;
            let peers = self.peers.borrow();
            peers
                .values()
                .flat_map(|peer| peer.dialled.iter().chain(&peer.accepted))
                .for_each(|link| link.tick());
        }
    }
}
