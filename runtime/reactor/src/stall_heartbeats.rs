//! Sends heartbeats on behalf of a core that is stuck in a long turn, so that its peers do not consider the process dead.
//!
//! A core starts a watchdog thread when its service first registers a heartbeat. The core publishes the start time of
//! each turn that delivers an event. The watchdog parks whenever it finds the core between turns, so it never wakes
//! in an idle process. It writes to duplicates of the sockets, so it cannot write to a descriptor that has been reused.

use crate::connections::Connections;
use crate::timers::clock;
use crate::unpin::unpin_this_thread;
use machine::{ConnId, Instant};
use socket2::Socket;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

/// How long a turn lasts before the first heartbeat, and the interval between heartbeats.
const INTERVAL: Duration = Duration::from_millis(50);
/// Heartbeats stop after this long, so that the peers eventually replace a core that hangs.
const STALL_MAX: Duration = Duration::from_secs(30);
/// The value of `Shared::busy_since` between turns.
const IDLE: u64 = 0;

pub(crate) struct StallHeartbeats {
    /// The registered connections. A heartbeat waits here until its connection is open and has no unsent output.
    registered: BTreeMap<ConnId, Option<Box<[u8]>>>,
    /// Whether the watchdog must be notified of the next event.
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
    heartbeats: Mutex<BTreeMap<ConnId, Heartbeat>>,
}

struct Heartbeat {
    socket: Socket,
    bytes: Box<[u8]>,
    /// The number of bytes that a partial write has already sent.
    sent: usize,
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
    pub(crate) fn end_turn(&mut self, connections: &Connections) {
        if self.watchdog.is_none() && self.registered.is_empty() {
            return;
        }
        if !self.must_announce {
            self.shared.busy_since.store(IDLE, SeqCst);
        }
        if let Err(error) = self.update(connections) {
            (self.warn)(&format!("cannot send heartbeats during long events: {error}"));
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
            let heartbeat = Heartbeat { socket: socket.try_clone_to_owned()?.into(), bytes, sent: 0 };
            self.shared.heartbeats().insert(*conn, heartbeat);
            if self.watchdog.is_none() {
                let shared = self.shared.clone();
                let spawned = thread::Builder::new().name("watchdog".into()).spawn(move || shared.watch())?;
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

    fn watch(&self) {
        unpin_this_thread();
        while !self.has_core_ended.load(SeqCst) {
            // The flag is set before the check, so a core that starts a turn afterwards unparks this thread.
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
            if (INTERVAL..STALL_MAX).contains(&busy_for) {
                self.heartbeats().values_mut().for_each(Heartbeat::send);
            }
            thread::sleep(INTERVAL.checked_sub(busy_for).unwrap_or(INTERVAL));
        }
    }
}

impl Heartbeat {
    /// Errors are ignored: a full socket needs no heartbeat, and the core notices a broken one itself.
    fn send(&mut self) {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        if let Ok(count) = self.socket.send_with_flags(&self.bytes[self.sent..], flags) {
            self.sent = (self.sent + count) % self.bytes.len();
        }
    }
}
