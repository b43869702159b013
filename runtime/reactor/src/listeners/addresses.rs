//! The addresses that a process listens at. They are reserved before anything starts, and a program that takes over gets the
//! very sockets, so that connections which wait in them are not lost.

use super::socket::{bind_shared, claim, listen_shared, release_claim, set_keepalive};
use crate::lifecycle::fatal::ExitError;
use machine::CoreId;
use socket2::Socket;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// How long a taken port is tried: the ring of a program that was killed holds its listeners a little longer than
/// the program lives, and two that claim a port at the same moment may both be refused.
const RETRY_FOR: Duration = Duration::from_secs(2);
const RETRY_EVERY: Duration = Duration::from_millis(20);
/// More cores than any machine this runs on has.
const CORES_MAX: usize = 1024;

/// Addresses that this process listens at, reserved or in use.
#[derive(Clone, Debug, Default)]
pub struct ListenAddresses {
    reserved: Arc<Mutex<BTreeMap<SocketAddr, Reserved>>>,
    inherited: Arc<Mutex<Vec<Inherited>>>,
}

#[derive(Debug)]
struct Reserved {
    /// How many were reserved before it.
    number: usize,
    /// As it was asked for, perhaps with port 0.
    asked: SocketAddr,
    /// Bound, not listening: keeps the port ours while no core listens there.
    holder: Socket,
    shared_by: Arc<SharedBy>,
    /// Sockets of the program before this one: how many there were, and those that no core has taken yet, by number.
    inherited: usize,
    untaken: Vec<(usize, Socket)>,
    /// Duplicates of all that cores listen on, for a program that takes over.
    listening: Vec<Socket>,
}

/// An address as one program passes it to the next.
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
    /// Takes an address before anything is started; port 0 takes a free one. Gives the address with its port.
    ///
    /// # Errors
    /// Status 4 with a sentence when the port is taken, forbidden, or no address of this machine.
    pub fn reserve(&self, at: SocketAddr) -> Result<SocketAddr, ExitError> {
        let mut reserved = self.reserved();
        // Cores that join at the same moment all come here, and must not be refused by our own claim.
        if reserved.contains_key(&at) {
            return Ok(at);
        }
        let number = reserved.len();
        if let Some(Inherited { found, sockets, .. }) = self.take_inherited(at) {
            let holder = bind_shared(found).map_err(|error| refusal(found, &error))?;
            let sockets = sockets.into_iter().map(Socket::from).enumerate().collect();
            reserved.insert(found, Reserved::new(number, at, holder, sockets));
            return Ok(found);
        }
        let until = Instant::now() + RETRY_FOR;
        loop {
            match claim(at) {
                Ok((found, holder)) => {
                    reserved.insert(found, Reserved::new(number, at, holder, Vec::new()));
                    return Ok(found);
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                    std::thread::sleep(RETRY_EVERY);
                }
                Err(error) => return Err(refusal(at, &error)),
            }
        }
    }

    fn reserved(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Reserved>> {
        self.reserved.lock().expect("no panic while it was held")
    }

    fn inherited(&self) -> MutexGuard<'_, Vec<Inherited>> {
        self.inherited.lock().expect("no panic while it was held")
    }

    /// Those of the program before this one: a reservation of the same address gets its sockets.
    pub(crate) fn of_earlier_program(inherited: Vec<Inherited>) -> Self {
        Self { reserved: Arc::default(), inherited: Arc::new(Mutex::new(inherited)) }
    }

    fn take_inherited(&self, at: SocketAddr) -> Option<Inherited> {
        let mut inherited = self.inherited();
        let index = inherited.iter().position(|address| address.asked == at || address.found == at)?;
        Some(inherited.remove(index))
    }

    /// Everything that is listened on, for a program that takes over, in the order in which it was reserved.
    pub(crate) fn duplicate(&self) -> io::Result<Vec<Inherited>> {
        let reserved = self.reserved();
        let mut addresses: Vec<_> = reserved.iter().collect();
        addresses.sort_unstable_by_key(|(_, address)| address.number);
        let duplicates = addresses.into_iter().map(|(found, address)| {
            let sockets = address.listening.iter().map(|socket| Ok(socket.try_clone()?.into()));
            let sockets: io::Result<Vec<OwnedFd>> = sockets.collect();
            Ok(Inherited { asked: address.asked, found: *found, sockets: sockets? })
        });
        duplicates.collect()
    }

    /// Nobody takes over any more, or somebody has: closes what cores do not listen on.
    pub(super) fn close_duplicates(&self) {
        self.reserved().values_mut().for_each(|address| address.listening.clear());
        self.inherited().clear();
    }

    /// Sockets that listen there for one more core, where that is, and who shares it. Clients silent for as long as `keepalive`
    /// are probed.
    pub(super) fn join(
        &self,
        at: SocketAddr,
        (core, cores): (CoreId, usize),
        keepalive: Duration,
    ) -> Result<(Vec<Socket>, SocketAddr, Arc<SharedBy>), ExitError> {
        let at = self.reserve(at)?;
        let mut reserved = self.reserved();
        let address = reserved.get_mut(&at).expect("it was reserved above");
        let sockets =
            address.sockets_for(core.index(), cores, at, keepalive).map_err(|error| refusal(at, &error))?;
        for socket in &sockets {
            address.listening.push(socket.try_clone().map_err(|error| refusal(at, &error))?);
        }
        release_claim(&address.holder).map_err(|error| refusal(at, &error))?;
        address.shared_by.set(core.index(), true);
        Ok((sockets, at, address.shared_by.clone()))
    }
}

impl Reserved {
    fn new(number: usize, asked: SocketAddr, holder: Socket, untaken: Vec<(usize, Socket)>) -> Self {
        Self {
            number,
            asked,
            holder,
            shared_by: Arc::new(SharedBy((0..CORES_MAX).map(|_| AtomicBool::new(false)).collect())),
            inherited: untaken.len(),
            untaken,
            listening: Vec::new(),
        }
    }

    /// Inherited sockets are dealt to all cores; a core for which there is none opens one.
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
        Ok(vec![listen_shared(at, keepalive)?])
    }
}

fn refusal(at: SocketAddr, error: &io::Error) -> ExitError {
    let why = match error.raw_os_error() {
        Some(libc::EADDRINUSE) => "another program listens there; choose another port or stop it".into(),
        Some(libc::EACCES) => "ports under 1024 need the right to bind them; choose a higher one".into(),
        Some(libc::EADDRNOTAVAIL) => "this machine has no such address".into(),
        _ => error.to_string(),
    };
    ExitError::taken(format!("cannot listen on {at}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reserved() -> (ListenAddresses, SocketAddr) {
        let addresses = ListenAddresses::default();
        let at = addresses.reserve(([127, 0, 0, 1], 0).into()).expect("a free port");
        (addresses, at)
    }

    #[test]
    fn a_reserved_port_is_taken_for_others_before_anybody_listens() {
        let (addresses, at) = reserved();
        assert_eq!(claim(at).expect_err("it is taken").kind(), io::ErrorKind::AddrInUse);
        assert_eq!(addresses.reserve(at).expect("it is ours"), at);
    }

    #[test]
    fn the_port_of_a_program_that_drains_is_free() {
        let (addresses, at) = reserved();
        let joined = addresses.join(at, (CoreId(0), 1), Duration::ZERO).expect("it is ours");
        assert_eq!(claim(at).expect_err("it is taken").kind(), io::ErrorKind::AddrInUse);
        drop(joined);
        addresses.close_duplicates();
        assert_eq!(ListenAddresses::default().reserve(at).expect("nobody listens"), at);
    }
}
