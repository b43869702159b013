//! Sends heartbeats on behalf of a core that is stuck in a long turn, so that its peers do not consider the process dead.
//!
//! A core starts a watchdog thread when its service first registers a heartbeat. Whenever a turn delivers an event, the
//! core stores the turn's start time in a shared variable. If the watchdog sees that a turn is taking too long, it
//! sends the heartbeats. If the core is between turns, the watchdog parks until the next event, so it causes no wake-ups in an idle
//! process. The watchdog writes to its own duplicates of the sockets, so it cannot write to a descriptor that the core has closed and
//! reused.
//!
//! A core that is stuck in the kernel is not busy, but waits for a disk that may never answer, for example to create a file. Its
//! heartbeats therefore end sooner.
//!
//! Only the core has the TLS state of a connection, and a TLS record cannot be sent twice. The core therefore encrypts
//! heartbeats in advance, enough for a stall of `STALL_MAX`. When the turn ends, the core replaces the heartbeats that
//! the watchdog has sent.

use crate::connections::Connections;
use crate::lifecycle::fatal::ExitOnPanic;
use crate::timers::clock;
use crate::unpin::unpin_this_thread;
use machine::{ConnId, Instant};
use socket2::Socket;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

/// The first heartbeat is sent when a turn has lasted this long. Further heartbeats follow at the same interval.
const INTERVAL: Duration = Duration::from_millis(50);
/// Heartbeats stop after this long, so that the peers eventually replace a core that hangs.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Heartbeats stop while the core has been waiting for a disk for longer than this.
const DISK_WAIT_MAX: Duration = Duration::from_secs(5);
/// The number of heartbeats that are prepared for each connection.
const SUPPLY: usize = (STALL_MAX.as_millis() / INTERVAL.as_millis()) as usize;
/// The value of `Shared::busy_since` between turns.
const IDLE: u64 = 0;

pub(crate) struct StallHeartbeats {
    /// The connections for which the service has registered a heartbeat. The heartbeat's bytes wait here until the
    /// connection is open and has no unsent output. They are then passed to the watchdog, and the value becomes `None`.
    registered: BTreeMap<ConnId, Option<Box<[u8]>>>,
    /// Whether the next event must store the turn's start time for the watchdog. Only the first event of a turn does
    /// that, and only if a heartbeat is registered.
    must_announce: bool,
    shared: Arc<Shared>,
    watchdog: Option<Thread>,
    warn: fn(&str),
}

#[derive(Default)]
struct Shared {
    /// The start of the current turn in nanoseconds, or [`IDLE`].
    busy_since: AtomicU64,
    is_parked: AtomicBool,
    has_core_ended: AtomicBool,
    needs_refill: AtomicBool,
    heartbeats: Mutex<BTreeMap<ConnId, Heartbeat>>,
}

struct Heartbeat {
    socket: Socket,
    bytes: Box<[u8]>,
    /// The next heartbeats to send, already encrypted if the connection uses TLS. After a partial write, the first
    /// entry holds only its unsent bytes.
    supply: VecDeque<Vec<u8>>,
}

impl StallHeartbeats {
    pub(crate) fn new(warn: fn(&str)) -> Self {
        Self {
            registered: BTreeMap::new(),
            must_announce: false,
            shared: Arc::default(),
            watchdog: None,
            warn,
        }
    }

    pub(crate) fn set(&mut self, conn: ConnId, bytes: Option<&[u8]>) {
        self.shared.heartbeats().remove(&conn);
        match bytes.filter(|bytes| !bytes.is_empty()) {
            Some(bytes) => self.registered.insert(conn, Some(bytes.into())),
            None => self.registered.remove(&conn),
        };
    }

    /// Must be called before the service receives an event. `now` is the start of the turn.
    #[inline]
    pub(crate) fn begin_event(&mut self, now: Instant) {
        if self.must_announce {
            self.announce(now);
        }
    }

    fn announce(&mut self, now: Instant) {
        self.must_announce = false;
        self.shared.busy_since.store(now.nanos(), SeqCst);
        if self.shared.is_parked.load(SeqCst)
            && let Some(watchdog) = &self.watchdog
        {
            watchdog.unpark();
        }
    }

    /// Marks the core as idle, passes new heartbeats to the watchdog, and removes those of connections that have ended.
    #[inline]
    pub(crate) fn end_turn(&mut self, connections: &mut Connections) {
        if self.watchdog.is_none() && self.registered.is_empty() {
            return;
        }
        if !self.must_announce {
            self.shared.busy_since.store(IDLE, SeqCst);
        }
        if let Err(error) = self.update(connections) {
            (self.warn)(&format!("cannot send heartbeats during long events: {error}"));
        }
        if self.shared.needs_refill.load(SeqCst) {
            self.shared.needs_refill.store(false, SeqCst);
            self.shared
                .heartbeats()
                .iter_mut()
                .for_each(|(conn, heartbeat)| heartbeat.refill(*conn, connections));
        }
        self.must_announce = !self.registered.is_empty();
    }

    fn update(&mut self, connections: &Connections) -> io::Result<()> {
        self.registered.retain(|conn, _| {
            let is_usable = connections.owner(*conn).is_some();
            if !is_usable {
                self.shared.heartbeats().remove(conn);
            }
            is_usable
        });
        for (conn, waiting) in self.registered.iter_mut().filter(|(_, waiting)| waiting.is_some()) {
            let Some(socket) = connections.flushed_socket(*conn) else { continue };
            let Some(bytes) = waiting.take() else { continue };
            let heartbeat =
                Heartbeat { socket: socket.try_clone_to_owned()?.into(), bytes, supply: VecDeque::new() };
            self.shared.heartbeats().insert(*conn, heartbeat);
            self.shared.needs_refill.store(true, SeqCst);
            if self.watchdog.is_none() {
                let shared = self.shared.clone();
                let core_stat = File::open("/proc/thread-self/stat").ok();
                let watch = move || shared.watch(core_stat.as_ref());
                let spawned = thread::Builder::new().name("watchdog".into()).spawn(watch)?;
                self.watchdog = Some(spawned.thread().clone());
            }
        }
        Ok(())
    }

    /// Ends all heartbeats and the watchdog. The core calls this after its last turn.
    pub(crate) fn stop(&mut self) {
        self.shared.heartbeats().clear();
        self.shared.has_core_ended.store(true, SeqCst);
        if let Some(watchdog) = &self.watchdog {
            watchdog.unpark();
        }
    }
}

impl Shared {
    fn heartbeats(&self) -> MutexGuard<'_, BTreeMap<ConnId, Heartbeat>> {
        self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watch(&self, core_stat: Option<&File>) {
        let _exit = ExitOnPanic::default();
        unpin_this_thread();
        let mut waited_for_disk = Duration::ZERO;
        while !self.has_core_ended.load(SeqCst) {
            // Set `is_parked` before reading `busy_since`. If the core starts a turn after that read, it sees the flag
            // and unparks this thread.
            self.is_parked.store(true, SeqCst);
            let busy_since = self.busy_since.load(SeqCst);
            if busy_since == IDLE {
                thread::park();
            }
            self.is_parked.store(false, SeqCst);
            let busy_for = match busy_since {
                IDLE => Duration::ZERO,
                nanos => clock::instant().since(Instant::from_nanos(nanos)),
            };
            let is_stalled = (INTERVAL..STALL_MAX).contains(&busy_for);
            waited_for_disk = match is_stalled && core_stat.is_some_and(is_waiting_for_disk) {
                true => waited_for_disk + INTERVAL,
                false => Duration::ZERO,
            };
            if is_stalled && waited_for_disk < DISK_WAIT_MAX {
                self.heartbeats().values_mut().for_each(Heartbeat::send);
                self.needs_refill.store(true, SeqCst);
            }
            thread::sleep(INTERVAL.checked_sub(busy_for).unwrap_or(INTERVAL));
        }
    }
}

/// Whether the thread with this `stat` file of `/proc` is in uninterruptible sleep. The state follows the name, which is in parentheses.
fn is_waiting_for_disk(stat: &File) -> bool {
    let mut bytes = [0; 64];
    let length = stat.read_at(&mut bytes, 0).unwrap_or(0);
    bytes[..length].rsplit(|byte| *byte == b')').next().is_some_and(|rest| rest.starts_with(b" D"))
}

impl Heartbeat {
    fn refill(&mut self, conn: ConnId, connections: &mut Connections) {
        let missing = self.supply.len()..SUPPLY;
        self.supply.extend(missing.map_while(|_| connections.encode_for_socket(conn, &self.bytes)));
    }

    /// Errors are ignored: if the socket is full, the peer still has earlier heartbeats to read. If the socket is broken, the core notices
    /// that itself.
    fn send(&mut self) {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        let Some(next) = self.supply.front_mut() else { return };
        let count = self.socket.send_with_flags(next, flags).unwrap_or(0);
        next.drain(..count);
        if next.is_empty() {
            self.supply.pop_front();
        }
    }
}
