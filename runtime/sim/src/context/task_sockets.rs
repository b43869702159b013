//! The streams and listeners of tasks. Socket options are checked and stored, but the simulated network ignores all except keep-alive.

use super::{CoreReport, Origin, Request, ResetState, SimContext};
use crate::direct_socket::DirectSocket;
use machine::direct_io::{DirectIo, MARK_MAX, ReadMode, Report};
use machine::task_sockets::{Socket, SocketEvent, SocketOption, TaskSockets, no_ip_address};
use machine::{Address, BufferPressure, ConnId, ListenerId, errno};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

/// The default of the reactor's `Limits::keepalive`.
const ACCEPTED_KEEPALIVE_SECONDS: u32 = 300;
const DEFAULT_TTL: u32 = 64;
const DEFAULT_BUFFER_BYTES: u32 = 128 * 1024;

impl<M> TaskSockets for SimContext<M> {
    fn bind(&mut self, at: Address, is_tls: bool) -> ListenerId {
        let listener = self.request_listener(at, is_tls);
        self.backlogs.entry(listener).or_default();
        listener
    }

    fn accept(&mut self, listener: ListenerId) {
        let Some(backlog) = self.backlogs.get_mut(&listener) else { return };
        backlog.is_awaited = backlog.conns.is_empty();
        if let Some(conn) = backlog.conns.pop_front() {
            self.reports.push_back(CoreReport::Accepted(conn));
            self.reports.push_back(CoreReport::Socket(SocketEvent::AcceptEnded(listener, Ok(()))));
        }
    }

    fn close_listener(&mut self, listener: ListenerId) {
        self.requests.push(Request::CloseListener(listener));
    }

    fn adopt_stream(&mut self, conn: ConnId) -> Arc<dyn Socket> {
        let found = self.conn(conn).expect("the connection has just opened");
        found.is_task_stream = true;
        if found.reset == ResetState::Fatal {
            found.reset = ResetState::Tolerated;
        }
        let is_accepted = found.origin == Origin::Accepted && found.addresses.is_some();
        let default = || Arc::new(AtomicU32::new(if is_accepted { ACCEPTED_KEEPALIVE_SECONDS } else { 0 }));
        Arc::new(SimSocket {
            keepalive_seconds: found.keepalive_seconds.get_or_insert_with(default).clone(),
            addresses: found.addresses,
            options: Mutex::default(),
            direct: found.direct.clone(),
        })
    }

    fn report_flush(&mut self, conn: ConnId) {
        if let Some(found) = self.conn(conn) {
            found.awaits_flush = true;
            found.flush_due = false;
            self.dirty.push(conn);
        }
    }

    fn report_direct_io(&mut self, conn: ConnId, mode: ReadMode, report: Report) {
        self.sent_bytes += u64::from(report.sent);
        let Some(found) = self.conns.get_mut(conn.0) else { return };
        let calls = found.direct.as_ref().expect("the socket has direct calls").take_calls(report);
        found.set_read_mode(mode);
        let mark_max = if mode == ReadMode::Runtime { 0 } else { MARK_MAX };
        assert!(report.mark as usize <= mark_max, "a task has reported too high a mark");
        found.mark = if self.budget.pressure == BufferPressure::Low { report.mark as usize } else { 0 };
        if report.sent > 0 {
            found.sent_at = Some(self.now.at);
        }
        if let (Some(ends), None) = (found.ends, found.gone) {
            self.requests.push(Request::DirectIo(ends, mode, calls));
        }
        if report.awaits_drain {
            found.awaits_drain = true;
            found.was_high = true;
            self.after_output_shrinks(conn);
        }
        self.activate(conn);
    }

    fn is_flushed(&self, conn: ConnId) -> bool {
        self.conns
            .get(conn.0)
            .is_some_and(|found| found.waiting == 0 && found.gone.is_none() && !found.is_reset())
    }

    fn send_and_reset(&mut self, conn: ConnId) {
        self.requests.extend([Request::Flush(conn), Request::Reset(conn)]);
    }

    fn os_error(&self, conn: ConnId) -> Option<i32> {
        match self.last_closed {
            Some((closed, os_error)) if closed == conn => os_error,
            Some(_) | None => self.conns.get(conn.0)?.os_error,
        }
    }
}

impl<M> SimContext<M> {
    /// Hides a new connection from the service, if its listener accepts only on request.
    pub(crate) fn hold_in_backlog(&mut self, listener: ListenerId, conn: ConnId) {
        let (Some(backlog), Some(found)) = (self.backlogs.get_mut(&listener), self.conns.get_mut(conn.0))
        else {
            return;
        };
        found.is_in_backlog = true;
        found.reset = ResetState::Tolerated;
        backlog.conns.push_back(conn);
        if core::mem::take(&mut backlog.is_awaited) {
            self.reports.push_back(CoreReport::Socket(SocketEvent::AcceptEnded(listener, Ok(()))));
        }
    }
}

struct SimSocket {
    addresses: Option<(SocketAddr, SocketAddr)>,
    keepalive_seconds: Arc<AtomicU32>,
    options: Mutex<BTreeMap<SocketOption, u32>>,
    direct: Option<Arc<DirectSocket>>,
}

impl Socket for SimSocket {
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.addresses.map(|(local, _)| local).ok_or_else(no_ip_address)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.addresses.map(|(_, peer)| peer).ok_or_else(no_ip_address)
    }

    fn option(&self, option: SocketOption) -> io::Result<u32> {
        let stored = self.options.lock().expect("the lock is not poisoned").get(&option).copied();
        Ok(stored.unwrap_or(match option {
            SocketOption::NoDelay => 1,
            SocketOption::KeepaliveSeconds => self.keepalive_seconds.load(Ordering::Relaxed),
            SocketOption::Ttl => DEFAULT_TTL,
            SocketOption::SendBufferBytes | SocketOption::ReceiveBufferBytes => DEFAULT_BUFFER_BYTES,
        }))
    }

    fn set_option(&self, option: SocketOption, value: u32) -> io::Result<()> {
        let value = match option {
            SocketOption::Ttl if !(1..=255).contains(&value) => {
                return Err(errno::EINVAL.into());
            }
            SocketOption::KeepaliveSeconds => {
                self.keepalive_seconds.store(value, Ordering::Relaxed);
                return Ok(());
            }
            SocketOption::NoDelay | SocketOption::Ttl => value,
            // Linux doubles the size to allow for its bookkeeping.
            SocketOption::SendBufferBytes | SocketOption::ReceiveBufferBytes => value.saturating_mul(2),
        };
        self.options.lock().expect("the lock is not poisoned").insert(option, value);
        Ok(())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn direct_io(&self) -> Option<&dyn DirectIo> {
        Some(self.direct.as_deref()?)
    }
}
