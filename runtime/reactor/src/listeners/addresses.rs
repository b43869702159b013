//! The addresses on which a process listens. They are reserved before the cores start. A hot upgrade passes the same
//! sockets to the new process, so connections that are queued in them are not lost.

use super::bind_error::{BindError, refusal, unix_refusal};
use super::in_use::{has_live_listener, retry_while_in_use};
use super::policy::{PortPolicy, TlsMode};
use super::preamble::Preamble;
use super::socket::{bind_shared, claim, inode_of, listen_shared, overlap, release_claim};
use super::unix_socket::{UnixSocket, listen_unix};
use crate::keepalive::set_keepalive;
use crate::lifecycle::fatal::ExitError;
use crate::tls::Provider;
use machine::{Address, CoreId};
use socket2::Socket;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

/// An upper bound on the number of cores.
const CORES_MAX: usize = 1024;

/// The addresses that this process has reserved or is listening at.
#[derive(Clone, Debug, Default)]
pub struct ListenAddresses {
    reserved: Arc<Mutex<BTreeMap<SocketAddr, Reserved>>>,
    inherited: Arc<Mutex<Vec<Inherited>>>,
    /// The addresses that could not be claimed. The cores claim an address one after another, and only the first of them waits for it.
    refused: Arc<Mutex<BTreeSet<SocketAddr>>>,
    /// The Unix sockets. Each is attached to a TCP address, which is its key here. The service's listener for that
    /// address also receives the Unix socket's connections.
    unix: Arc<Mutex<BTreeMap<SocketAddr, (UnixSocket, Arc<SharedBy>)>>>,
    /// The Unix sockets at which the service listens by their paths.
    paths: Arc<Mutex<BTreeMap<Box<str>, (Weak<Socket>, Arc<SharedBy>)>>>,
    /// The TLS certificates and settings. They are here because programs need them to decide which ports to reserve.
    tls: Arc<OnceLock<Arc<dyn Provider>>>,
    encrypts_dials: bool,
    /// Whether the new process of a hot upgrade serves the TCP sockets.
    pub(crate) has_successor: Arc<AtomicBool>,
}

/// The sockets that a core gets when it joins an address, that is, when it starts to listen at an address that several
/// cores share.
pub(super) struct Joined {
    pub(super) sockets: Vec<Socket>,
    /// The address with its actual port. When a core passes a connection to another core, this address identifies the
    /// listener.
    pub(super) at: SocketAddr,
    /// The addresses at which the sockets listen.
    pub(super) bound: Vec<Address>,
    pub(super) shared_by: Arc<SharedBy>,
}

#[derive(Debug)]
pub(super) struct Reserved {
    /// The number of addresses that were reserved before this one.
    number: usize,
    /// The address as configured, possibly with port 0.
    pub(super) asked: SocketAddr,
    /// The other addresses of the group that begins with this address.
    pub(super) others: Vec<SocketAddr>,
    /// A socket that is bound but not listening. It holds the port while no core listens on it.
    holder: Socket,
    shared_by: Arc<SharedBy>,
    /// The number of sockets inherited in a hot upgrade. `untaken` holds the inherited sockets that no core has taken,
    /// with their indices.
    inherited: usize,
    untaken: Vec<(usize, Socket)>,
    /// The socket that `listen_early` has opened before the cores started. The first core that listens at this address
    /// takes it over.
    early: Option<Socket>,
    /// Duplicates of the cores' listening sockets, for a hot upgrade.
    listening: Vec<Socket>,
    /// Whether a hot upgrade has shared the sockets with another process.
    is_handed_over: bool,
    policy: PortPolicy,
}

/// An address and its sockets, as passed to the new process in a hot upgrade.
#[derive(Debug)]
pub(crate) struct Inherited {
    pub(crate) asked: SocketAddr,
    pub(crate) found: SocketAddr,
    pub(crate) sockets: Vec<OwnedFd>,
}

/// The cores that accept at one address.
#[derive(Debug, Default)]
pub(super) struct SharedBy(Vec<AtomicBool>);

impl SharedBy {
    fn no_cores() -> Arc<Self> {
        Arc::new(Self((0..CORES_MAX).map(|_| AtomicBool::new(false)).collect()))
    }

    pub(super) fn has(&self, core: usize) -> bool {
        self.0.get(core).is_some_and(|is_member| is_member.load(Ordering::Relaxed))
    }

    pub(super) fn set(&self, core: usize, is_member: bool) {
        if let Some(member) = self.0.get(core) {
            member.store(is_member, Ordering::Relaxed);
        }
    }
}

impl ListenAddresses {
    /// Reserves an address before the cores start, and returns it with the actual port. Port 0 picks a free port.
    ///
    /// # Errors
    /// Returns exit status 4 if the port is in use or privileged, or the address does not belong to this machine.
    pub fn reserve(&self, at: SocketAddr) -> Result<SocketAddr, ExitError> {
        Ok(self.reserve_patiently(at)?)
    }

    pub(super) fn reserve_patiently(&self, at: SocketAddr) -> Result<SocketAddr, BindError> {
        self.reserve_with(at, |at| self.wait_once(at, || claim(at)))
    }

    /// Reserves an address, and calls `claim` if the process does not have it yet.
    pub(super) fn reserve_with(
        &self,
        at: SocketAddr,
        claim: impl FnOnce(SocketAddr) -> io::Result<(SocketAddr, Socket)>,
    ) -> Result<SocketAddr, BindError> {
        let mut reserved = self.reserved();
        // Every core that listens at the address calls this, so an address that this process has already reserved is
        // not an error.
        if reserved.contains_key(&at) {
            return Ok(at);
        }
        let number = reserved.len();
        if let Some(Inherited { found, sockets, .. }) = self.take_inherited(at) {
            let holder = bind_shared(found).map_err(|error| refusal(found, error))?;
            let sockets = sockets.into_iter().map(Socket::from).enumerate().collect();
            reserved.insert(found, Reserved::new(number, at, holder, sockets));
            return Ok(found);
        }
        // The previous process would block the claim if an upgrade replaces an address by a wildcard, or the reverse.
        let is_ours = self.inherited().iter().any(|address| overlap(address.found, at));
        let claimed = if is_ours { bind_shared(at).map(|holder| (at, holder)) } else { claim(at) };
        let (found, holder) = claimed.map_err(|error| refusal(at, error))?;
        reserved.insert(found, Reserved::new(number, at, holder, Vec::new()));
        Ok(found)
    }

    /// Calls `bind`, and retries while the address is in use, unless an earlier call has already failed for this address.
    fn wait_once<T>(&self, at: SocketAddr, mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut refused = self.refused.lock().expect("the lock is not poisoned");
        if refused.contains(&at) {
            return bind();
        }
        retry_while_in_use(bind, || has_live_listener(at.port())).inspect_err(|_| {
            refused.insert(at);
        })
    }

    /// Sets the rules for the connections of an address. Call it before the cores start.
    ///
    /// # Panics
    /// Panics if `at` is not an address that [`reserve`](Self::reserve) has returned.
    pub fn set_policy(&self, at: SocketAddr, policy: PortPolicy) {
        self.reserved().get_mut(&at).expect("only a reserved address has a policy").policy = policy;
    }

    /// Adds a preamble to the policy of an address. Call it after [`set_policy`](Self::set_policy), which has the same conditions.
    #[doc(hidden)]
    pub fn set_preamble(&self, at: SocketAddr, preamble: Arc<dyn Preamble>) {
        self.set_policy(at, PortPolicy { preamble: Some(preamble), ..self.policy(at) });
    }

    pub(super) fn policy(&self, at: SocketAddr) -> PortPolicy {
        self.reserved().get(&at).map(|address| address.policy.clone()).unwrap_or_default()
    }

    fn others(&self, at: SocketAddr) -> Vec<SocketAddr> {
        self.reserved().get(&at).map(|address| address.others.clone()).unwrap_or_default()
    }

    /// Sets the certificates for all TLS connections of the process. It must be called at most once.
    #[doc(hidden)]
    pub fn set_tls(&self, provider: Arc<dyn Provider>) {
        assert!(self.tls.set(provider).is_ok(), "TLS is configured only once");
    }

    /// Makes every TCP connection that the service dials use TLS, with the dialled host as the default server name.
    #[doc(hidden)]
    pub fn encrypt_dials(&mut self) {
        self.encrypts_dials = true;
    }

    /// Returns the TLS settings for a dial that has none of its own.
    pub(crate) fn default_tls(&self, to: &Address) -> Option<machine::Tls> {
        let server_name = match to {
            Address::Ip(at) if self.encrypts_dials => at.ip().to_string().into(),
            Address::Name(host, _) if self.encrypts_dials => host.clone(),
            Address::Ip(_) | Address::Name(..) | Address::Unix(_) => return None,
        };
        Some(machine::Tls::new(server_name))
    }

    pub(crate) fn tls(&self) -> Option<Arc<dyn Provider>> {
        self.tls.get().cloned()
    }

    pub(crate) fn has_certificate_files(&self) -> bool {
        self.tls.get().is_some_and(|provider| provider.has_files())
    }

    /// Creates a Unix socket at `path`. Every core that listens at the TCP address `at` also accepts connections from
    /// this socket, under the same listener id. The service receives a `Listening::Bound` with the path. If `at` has
    /// not been [reserved](Self::reserve), only the Unix socket is used, and no TCP port is opened.
    ///
    /// `mode` sets the file's permissions. If it is `None`, the umask determines them. A stale socket file is replaced.
    /// The file is removed when the program stops accepting connections. A hot upgrade does not hand the socket over.
    ///
    /// # Errors
    /// Returns exit status 4 if another program listens at `path`, the path is not a socket, or the file cannot be created.
    pub fn reserve_unix(&self, path: &str, mode: Option<u32>, at: SocketAddr) -> Result<(), ExitError> {
        let socket = retry_while_in_use(|| UnixSocket::listen(path, mode), || false);
        self.unix().insert(at, (socket.map_err(|error| unix_refusal(path, error))?, SharedBy::no_cores()));
        Ok(())
    }

    /// Starts listening at reserved addresses before the cores do, so that a `StandIn` can answer clients on the main thread while the
    /// cores recover their logs. Returns duplicates of the listening TCP and Unix sockets. The cores use the same sockets later.
    ///
    /// An address whose sockets were inherited in a hot upgrade is skipped, because the previous process is still
    /// serving it. A TLS port starts listening, but its socket is not returned, so its clients wait in the backlog
    /// until the cores start.
    pub(crate) fn listen_early(
        &self,
        addresses: &[SocketAddr],
        keepalive: Duration,
    ) -> Result<Vec<(SocketAddr, Socket)>, ExitError> {
        let mut sockets = Vec::new();
        let second_ports = addresses.iter().filter_map(|at| self.policy(*at).second_port);
        for at in second_ports.chain(addresses.iter().copied()) {
            let refused = |error| refusal(at, error);
            let is_plain = self.policy(at).tls == TlsMode::Off;
            for each in self.others(at).into_iter().chain([at]) {
                if let Some(address) = self.reserved().get_mut(&each).filter(|address| address.inherited == 0)
                {
                    let socket = listen_shared(each, keepalive).map_err(|error| refusal(each, error))?;
                    let socket = address.early.insert(socket);
                    if is_plain {
                        sockets.push((at, socket.try_clone().map_err(refused)?));
                    }
                }
            }
            if let Some((unix, _)) = self.unix().get(&at) {
                sockets.push((at, unix.socket.try_clone().map_err(refused)?));
            }
        }
        Ok(sockets)
    }

    /// Returns whether a core accepts connections at an address.
    pub(crate) fn has_joined(&self, at: SocketAddr, core: usize) -> bool {
        let has_tcp = self.reserved().get(&at).is_some_and(|address| address.shared_by.has(core));
        has_tcp || self.unix().get(&at).is_some_and(|(_, shared_by)| shared_by.has(core))
    }

    fn unix(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, (UnixSocket, Arc<SharedBy>)>> {
        self.unix.lock().expect("the lock is not poisoned")
    }

    pub(super) fn reserved(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Reserved>> {
        self.reserved.lock().expect("the lock is not poisoned")
    }

    pub(super) fn inherited(&self) -> MutexGuard<'_, Vec<Inherited>> {
        self.inherited.lock().expect("the lock is not poisoned")
    }

    /// Creates the set from inherited addresses. Reserving one of them reuses its sockets.
    pub(crate) fn from_inherited(inherited: Vec<Inherited>) -> Self {
        Self { inherited: Arc::new(Mutex::new(inherited)), ..Self::default() }
    }

    fn take_inherited(&self, at: SocketAddr) -> Option<Inherited> {
        let mut inherited = self.inherited();
        let index = inherited.iter().position(|address| address.asked == at || address.found == at)?;
        Some(inherited.remove(index))
    }

    /// Duplicates all listening sockets for a hot upgrade, in the order of reservation.
    pub(crate) fn duplicate(&self) -> io::Result<Vec<Inherited>> {
        let mut reserved = self.reserved();
        reserved.values_mut().for_each(|address| address.is_handed_over = true);
        let mut addresses: Vec<_> = reserved.iter().collect();
        addresses.sort_unstable_by_key(|(_, address)| address.number);
        let duplicates = addresses.into_iter().map(|(found, address)| {
            let sockets = address.listening.iter().map(|socket| Ok(socket.try_clone()?.into()));
            let sockets: io::Result<Vec<OwnedFd>> = sockets.collect();
            Ok(Inherited { asked: address.asked, found: *found, sockets: sockets? })
        });
        duplicates.collect()
    }

    /// Closes the sockets that were kept for a hot upgrade or for cores that have yet to join. Called when accepting
    /// stops.
    pub(super) fn close_duplicates(&self) {
        self.reserved().values_mut().for_each(|address| address.listening.clear());
        self.inherited().clear();
        self.unix().clear();
    }

    /// Adds a core to an address and opens that core's sockets. The kernel sends keep-alive probes to TCP clients that
    /// have been idle for `keepalive`.
    pub(super) fn join(
        &self,
        at: SocketAddr,
        (core, cores): (CoreId, usize),
        keepalive: Duration,
    ) -> Result<Joined, BindError> {
        let Some(unix) = self.join_unix(at, core)? else {
            return self.join_tcp(at, (core, cores), keepalive);
        };
        if !self.reserved().contains_key(&at) {
            return Ok(unix);
        }
        let mut joined = self.join_tcp(at, (core, cores), keepalive)?;
        joined.sockets.extend(unix.sockets);
        joined.bound.extend(unix.bound);
        Ok(joined)
    }

    /// Like [`join`](Self::join), for a core to which core 0 passes the connections that it accepts.
    pub(super) fn join_without_sockets(&self, at: SocketAddr, core: CoreId) -> Result<Joined, BindError> {
        let unix = self.join_unix(at, core)?.map(|unix| Joined { sockets: Vec::new(), ..unix });
        let unix_bound = match unix {
            Some(unix) if !self.reserved().contains_key(&at) => return Ok(unix),
            unix => unix.into_iter().flat_map(|unix| unix.bound),
        };
        let at = self.reserve_patiently(at)?;
        let shared_by = self.reserved()[&at].shared_by.clone();
        shared_by.set(core.index(), true);
        let bound = [Address::Ip(at)].into_iter().chain(unix_bound).collect();
        Ok(Joined { sockets: Vec::new(), at, bound, shared_by })
    }

    /// Unix sockets have no SO_REUSEPORT, so all cores accept from duplicates of one socket.
    fn join_unix(&self, at: SocketAddr, core: CoreId) -> Result<Option<Joined>, BindError> {
        let all = self.unix();
        let Some((unix, shared_by)) = all.get(&at) else { return Ok(None) };
        let socket = unix.socket.try_clone().map_err(|error| unix_refusal(&unix.path, error))?;
        shared_by.set(core.index(), true);
        let bound = vec![Address::Unix(unix.path.clone())];
        Ok(Some(Joined { sockets: vec![socket], at, bound, shared_by: shared_by.clone() }))
    }

    /// Returns the socket that listens at a path. The first core that asks for it creates it.
    pub(super) fn open_path(&self, path: &str) -> io::Result<(Arc<Socket>, Arc<SharedBy>)> {
        let mut paths = self.paths.lock().expect("the lock is not poisoned");
        paths.retain(|_, (socket, _)| socket.strong_count() > 0);
        let (known, shared_by) =
            paths.entry(path.into()).or_insert_with(|| (Weak::new(), SharedBy::no_cores()));
        let socket = known.upgrade().map_or_else(|| listen_unix(path).map(Arc::new), Ok)?;
        *known = Arc::downgrade(&socket);
        Ok((socket, shared_by.clone()))
    }

    /// Closes a core's socket and its duplicate. The address is released with its last socket.
    pub(super) fn leave(&self, socket: Socket) {
        let Some(at) = socket.local_addr().ok().and_then(|at| at.as_socket()) else { return };
        let mut reserved = self.reserved();
        let Some(address) = reserved.get_mut(&at) else { return };
        address.listening.retain(|duplicate| inode_of(duplicate).ok() != inode_of(&socket).ok());
        drop(socket);
        if address.listening.is_empty() {
            reserved.remove(&at);
        }
    }

    pub(super) fn release_if_unused(&self, at: SocketAddr) {
        self.reserved().retain(|each, address| *each != at || !address.listening.is_empty());
    }

    fn join_tcp(
        &self,
        at: SocketAddr,
        (core, cores): (CoreId, usize),
        keepalive: Duration,
    ) -> Result<Joined, BindError> {
        let at = self.reserve_patiently(at)?;
        let mut of_others = Vec::new();
        for other in self.others(at) {
            of_others.extend(self.join_tcp(other, (core, cores), keepalive)?.sockets);
        }
        let mut reserved = self.reserved();
        let Some(address) = reserved.get_mut(&at) else {
            // The last other core has just left the address.
            drop(reserved);
            return self.join_tcp(at, (core, cores), keepalive);
        };
        let mut sockets =
            address.sockets_for(core.index(), cores, at, keepalive).map_err(|error| refusal(at, error))?;
        for socket in &sockets {
            address.listening.push(socket.try_clone().map_err(|error| refusal(at, error))?);
        }
        release_claim(&address.holder).map_err(|error| refusal(at, error))?;
        address.shared_by.set(core.index(), true);
        sockets.extend(of_others);
        Ok(Joined { sockets, at, bound: vec![Address::Ip(at)], shared_by: address.shared_by.clone() })
    }
}

/// Stops a core's TCP socket on drop. Closing the socket would not free the port until the kernel has cancelled its poll.
#[derive(Debug)]
pub(super) struct PortGuard {
    pub(super) addresses: ListenAddresses,
    pub(super) at: SocketAddr,
    /// The inode number of the socket, which identifies its duplicate.
    pub(super) inode: u64,
}

impl Drop for PortGuard {
    fn drop(&mut self) {
        let mut reserved = self.addresses.reserved();
        // A shutdown would also stop the socket in the other process of a hot upgrade.
        let Some(address) = reserved.get_mut(&self.at).filter(|address| !address.is_handed_over) else {
            return;
        };
        let is_own = |duplicate: &Socket| inode_of(duplicate).ok() == Some(self.inode);
        let Some(position) = address.listening.iter().position(is_own) else { return };
        let _ = address.listening.remove(position).shutdown(Shutdown::Read);
        if address.listening.is_empty() {
            reserved.remove(&self.at);
        }
    }
}

impl Reserved {
    fn new(number: usize, asked: SocketAddr, holder: Socket, untaken: Vec<(usize, Socket)>) -> Self {
        Self {
            number,
            asked,
            others: Vec::new(),
            holder,
            shared_by: SharedBy::no_cores(),
            inherited: untaken.len(),
            is_handed_over: !untaken.is_empty(),
            untaken,
            early: None,
            listening: Vec::new(),
            policy: PortPolicy::default(),
        }
    }

    /// Distributes inherited sockets round-robin among the cores. A core that gets none opens a new one.
    fn sockets_for(
        &mut self,
        core: usize,
        cores: usize,
        at: SocketAddr,
        keepalive: Duration,
    ) -> io::Result<Vec<Socket>> {
        if core < self.inherited {
            let is_mine = |(index, _): &mut (usize, Socket)| *index % cores.max(1) == core;
            let mine: Vec<Socket> = self.untaken.extract_if(.., is_mine).map(|(_, socket)| socket).collect();
            if !mine.is_empty() {
                mine.iter().try_for_each(|socket| set_keepalive(socket, keepalive))?;
                return Ok(mine);
            }
        }
        Ok(vec![self.early.take().map_or_else(|| listen_shared(at, keepalive), Ok)?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserved() -> (ListenAddresses, SocketAddr) {
        let addresses = ListenAddresses::default();
        let at = addresses.reserve(([127, 0, 0, 1], 0).into()).expect("cannot reserve a port");
        (addresses, at)
    }

    #[test]
    fn reserved_port_is_unavailable_before_any_core_listens() {
        let (addresses, at) = reserved();
        assert_eq!(
            claim(at).expect_err("claiming a reserved port should fail").kind(),
            io::ErrorKind::AddrInUse
        );
        assert_eq!(addresses.reserve(at).expect("our own reservation should be usable"), at);
    }

    #[test]
    fn only_the_first_core_waits_for_a_port_in_use() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = other.local_addr().unwrap();
        let addresses = ListenAddresses::default();
        assert!(
            addresses.clone().reserve(at).unwrap_err().sentence.contains("another program listens there")
        );
        let mut attempts = 0;
        let second = addresses.wait_once(at, || {
            attempts += 1;
            claim(at)
        });
        assert_eq!((second.unwrap_err().kind(), attempts), (io::ErrorKind::AddrInUse, 1));
    }

    #[test]
    fn port_is_free_while_the_process_drains() {
        let (addresses, at) = reserved();
        let joined =
            addresses.join(at, (CoreId(0), 1), Duration::ZERO).expect("our own reservation should be usable");
        assert_eq!(
            claim(at).expect_err("claiming a reserved port should fail").kind(),
            io::ErrorKind::AddrInUse
        );
        drop(joined);
        addresses.close_duplicates();
        assert_eq!(ListenAddresses::default().reserve(at).expect("the port should be free again"), at);
    }
}
