//! The supervisor process. It runs a single poll(2) loop over a signalfd and the clients' sockets.
//!
//! In this file, "the program" is the server that uses the supervisor. Each of its cores is a client, and so is its control socket, through
//! which it registers new clients for a hot upgrade. The supervisor never blocks on a client. Reports for a slow client are queued, and
//! that client's requests are not read while its queue is long. Once all sockets have closed, the supervisor kills all its descendants.

use super::descriptors;
use super::group_stop::GroupStop;
use super::inbox::Inbox;
use super::isolation::{remove_folder, remove_now};
use super::lease::ChildLease;
use super::memory::{MemoryLimit, WATCH_EVERY, WATCH_TIME_DIVISOR};
use super::packet_socket;
use super::process_table::{
    ENDING_MAX, POLL_EVERY, ProcessTable, adopt_orphans, adopts_orphans, has_no_child, kill_children,
    kill_group, next_exited, parent_of, reap_one,
};
use super::process_tree;
use super::protocol::{self, Report, Request};
use super::spawn::{self, ChildDefaults};
use super::{CHILDREN_MAX, CLEANUP_MAX, MESSAGE_MAX};
use crate::syscall::check;
use crate::timers::clock;
use machine::{ChildEvent, ChildId, Command, PipeKind, StopCause};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::PathBuf;
use std::time::Instant;

/// A client's requests are not read while this many reports are queued for the client. Reports of exited children are
/// still added, so the queue can grow by up to [`CHILDREN_MAX`] more entries.
const REPORTS_MAX: usize = 256;

/// The number of requests handled for one client before moving to the next. A spawn takes about half a millisecond.
const REQUESTS_PER_ROUND: usize = 8;

/// If a send fails because the kernel lacks memory or because too many descriptors are in flight, it is retried after
/// this many milliseconds.
const RETRY_MS: libc::c_int = 20;

struct Supervisor {
    clients: Vec<Option<Client>>,
    children: BTreeMap<libc::pid_t, OwnedChild>,
    pids: BTreeMap<ChildId, libc::pid_t>,
    defaults: ChildDefaults,
    child_signals: OwnedFd,
    buffer: Vec<u8>,
    /// The time of the next check of the children's memory.
    next_watch: Instant,
    processes: ProcessTable,
    /// Whether a child may have left descendants that must outlive the supervisor.
    spares_orphans: bool,
}

struct Client {
    socket: OwnedFd,
    reports: VecDeque<(Vec<u8>, Vec<OwnedFd>)>,
    inbox: Inbox,
}

impl Client {
    fn new(socket: OwnedFd) -> Self {
        Self { socket, reports: VecDeque::new(), inbox: Inbox::default() }
    }

    /// Whether requests that were read ahead can be handled now. They have already left the socket, so `poll` does not
    /// report them.
    fn is_backlog_due(&self) -> bool {
        self.inbox.has_backlog() && self.reports.len() < REPORTS_MAX
    }
}

struct OwnedChild {
    child: ChildId,
    /// The connected clients that started or adopted the child.
    owners: Vec<usize>,
    /// The directory to remove when the child exits.
    folder: Option<PathBuf>,
    /// The PID of the child's program, which leads a process group. A sandboxed child runs under an intermediate process, its *watcher*
    /// (see `process_tree`). The supervisor's direct child is then the watcher.
    program: libc::pid_t,
    memory: Option<MemoryLimit>,
    lease: Option<ChildLease>,
    group_stop: Option<GroupStop>,
    started_at: Instant,
}

impl OwnedChild {
    /// Signals the child program's process group. `pid` is the supervisor's direct child, which is either the child
    /// program or its watcher. If there is a watcher, SIGKILL terminates the whole process tree.
    fn signal(&self, pid: libc::pid_t, signal: i32) {
        if signal == libc::SIGKILL && pid != self.program {
            process_tree::end(pid);
        } else if signal == libc::SIGTERM && pid != self.program && self.lease.is_some() {
            process_tree::terminate(pid);
        } else if pid == self.program || parent_of(self.program).is_none_or(|parent| parent == pid) {
            // The condition guards against PID reuse. If the process with the child program's PID has a parent other
            // than the watcher, it is an unrelated process and must not be signalled.
            kill_group(self.program, signal);
        }
    }
}

/// The main function of the forked process. It exits after the last socket has closed.
pub(super) fn run(sockets: Vec<OwnedFd>, defaults: ChildDefaults, cleanup: Option<Command>) -> ! {
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let child_signals = detach(&sockets)?;
        let clients = sockets.into_iter().map(|socket| Some(Client::new(socket))).collect();
        let (children, pids) = (BTreeMap::new(), BTreeMap::new());
        let (buffer, next_watch) = (vec![0; MESSAGE_MAX], Instant::now());
        let processes = ProcessTable::default();
        let mut supervisor = Supervisor {
            clients,
            children,
            pids,
            defaults,
            child_signals,
            buffer,
            next_watch,
            processes,
            spares_orphans: false,
        };
        supervisor.serve()?;
        supervisor.end()?;
        cleanup.map_or(Ok(()), |cleanup| supervisor.clean_up(&cleanup))
    }));
    let status = match outcome {
        Ok(Ok(())) => 0,
        Ok(Err(_)) => crate::lifecycle::fatal::STATUS_MACHINE,
        Err(_) => crate::lifecycle::fatal::STATUS_BUG,
    };
    // SAFETY: `_exit` has no preconditions. The parent's exit handlers must not run and its buffers must not be
    // flushed.
    unsafe { libc::_exit(i32::from(status)) }
}

/// Detaches from the program's session, descriptors, signals and standard streams. Standard error is kept, because some
/// children inherit it. Returns a signalfd for SIGCHLD.
fn detach(sockets: &[OwnedFd]) -> io::Result<OwnedFd> {
    // SAFETY: system calls with plain numbers and with pointers to locals and constants that outlive the calls.
    let child_signals = unsafe {
        libc::setsid();
        libc::prctl(libc::PR_SET_NAME, c"keeper".as_ptr());
        adopt_orphans();
        let mut every: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut every);
        check(libc::sigprocmask(libc::SIG_SETMASK, &raw const every, std::ptr::null_mut()))?;
        // If SIGCHLD were inherited as ignored, the kernel would reap children automatically.
        libc::signal(libc::SIGCHLD, libc::SIG_DFL);
        let nowhere = libc::open(c"/dev/null".as_ptr(), libc::O_RDWR | libc::O_CLOEXEC);
        if nowhere >= 0 {
            libc::dup2(nowhere, 0);
            libc::dup2(nowhere, 1);
        }
        close_all_but(sockets);
        let mut ended: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut ended);
        libc::sigaddset(&raw mut ended, libc::SIGCHLD);
        check(libc::signalfd(-1, &raw const ended, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK))?
    };
    // SAFETY: the descriptor is new and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(child_signals) })
}

/// Closes all descriptors except the standard streams and `sockets`, so that the program's files are not kept open.
fn close_all_but(sockets: &[OwnedFd]) {
    let mut kept: Vec<u32> = sockets.iter().map(|socket| socket.as_raw_fd().unsigned_abs()).collect();
    kept.sort_unstable();
    let mut from = 3;
    for kept in kept.into_iter().chain([u32::MAX]) {
        if from < kept {
            // SAFETY: these are copies of the program's descriptors, which this process does not use.
            unsafe { descriptors::close(from..=kept - 1) };
        }
        from = kept.saturating_add(1);
    }
}

impl Supervisor {
    fn serve(&mut self) -> io::Result<()> {
        let mut is_sending_stuck = false;
        while self.clients.iter().any(Option::is_some) {
            let watches = [self.watch_memory(), self.watch_leases(), self.watch_orphans()];
            let until_watch = watches.into_iter().flatten().min().unwrap_or(-1);
            let wait_ms = if is_sending_stuck { RETRY_MS } else { until_watch };
            let has_backlog = self.clients.iter().flatten().any(Client::is_backlog_due);
            let ready = self.poll(if has_backlog { 0 } else { wait_ms }, !is_sending_stuck)?;
            if ready[0] {
                self.drain_child_signals();
            }
            self.reap();
            for index in 0..self.clients.len() {
                if ready[index + 1] || self.clients[index].as_ref().is_some_and(Client::is_backlog_due) {
                    self.take_requests(index);
                }
            }
            is_sending_stuck = false;
            for index in 0..self.clients.len() {
                is_sending_stuck |= self.send_reports(index);
            }
        }
        Ok(())
    }

    /// Kills children that exceed their memory limit. Returns the milliseconds until the next check, if one is needed.
    fn watch_memory(&mut self) -> Option<libc::c_int> {
        let is_watched = |owned: &OwnedChild| owned.memory.as_ref().is_some_and(MemoryLimit::is_watched);
        let watched: Vec<_> = self.children.iter_mut().filter(|(_, owned)| is_watched(owned)).collect();
        let oldest = watched.iter().map(|(_, owned)| owned.started_at).min()?;
        // A check lists all of /proc, which is slow. Delay the first check by one interval, so that short-lived
        // children need no check at all.
        self.next_watch = self.next_watch.max(oldest + WATCH_EVERY);
        let began = Instant::now();
        if began >= self.next_watch {
            let families = self.processes.families();
            for (pid, owned) in watched {
                if owned.memory.as_mut().is_some_and(|memory| memory.is_over(*pid, &families)) {
                    owned.signal(*pid, libc::SIGKILL);
                }
            }
            self.next_watch = Instant::now() + WATCH_EVERY.max(began.elapsed() * WATCH_TIME_DIVISOR);
        }
        Some(self.next_watch.saturating_duration_since(began).as_millis() as libc::c_int + 1)
    }

    /// Signals children whose lease has expired. Returns the milliseconds until the next signal may be due.
    fn watch_leases(&mut self) -> Option<libc::c_int> {
        let now = clock::instant();
        for client in self.clients.iter_mut().flatten() {
            client.inbox.refresh_lease(now, &client.socket, &mut self.buffer);
        }
        let deadlines = self.children.iter_mut().filter_map(|(pid, owned)| {
            let until =
                self.clients[*owned.owners.first()?].as_ref()?.inbox.lease.unwrap_or(machine::Instant::ZERO);
            if let Some(signal) = owned.lease.as_mut()?.take_signal(until, now) {
                owned.signal(*pid, signal);
            }
            owned.lease?.deadline(until)
        });
        deadlines.min().map(|next| (next.since(now).as_millis() + 1).try_into().unwrap_or(libc::c_int::MAX))
    }

    /// Returns the milliseconds until the next check, if a stop waits for orphans whose exit causes no SIGCHLD.
    fn watch_orphans(&self) -> Option<libc::c_int> {
        let mut stops = self.children.values().filter_map(|owned| owned.group_stop.as_ref());
        let must_poll = !adopts_orphans() && stops.any(|stop| stop.leader_exit.is_some());
        must_poll.then_some(POLL_EVERY.as_millis() as libc::c_int)
    }

    /// Polls the signalfd and the clients' sockets, and returns for each whether it is readable. If `room` is set, the
    /// poll also ends when a socket with queued reports is writable. Pass false for `room` if a send failed although
    /// the socket was writable. Otherwise every poll would return at once, which would be a busy loop.
    fn poll(&self, timeout_ms: libc::c_int, room: bool) -> io::Result<Vec<bool>> {
        let mut polled =
            vec![libc::pollfd { fd: self.child_signals.as_raw_fd(), events: libc::POLLIN, revents: 0 }];
        for client in &self.clients {
            // A negative descriptor is skipped by the kernel.
            let mut entry = libc::pollfd { fd: -1, events: 0, revents: 0 };
            if let Some(client) = client {
                entry.fd = client.socket.as_raw_fd();
                entry.events |= if client.reports.len() < REPORTS_MAX { libc::POLLIN } else { 0 };
                entry.events |= if room && !client.reports.is_empty() { libc::POLLOUT } else { 0 };
            }
            polled.push(entry);
        }
        // SAFETY: poll reads and writes exactly these entries.
        let count = unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, timeout_ms) };
        if let Err(error) = check(count)
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
        let readable = libc::POLLIN | libc::POLLHUP | libc::POLLERR;
        Ok(polled.iter().map(|entry| entry.revents & readable != 0).collect())
    }

    fn drain_child_signals(&self) {
        let mut buffer = [0_u8; 1024];
        // SAFETY: `buffer` is valid for writes of its length. The content is ignored: one SIGCHLD can stand for several
        // exits, so `reap` asks the kernel which children have exited.
        while unsafe { libc::read(self.child_signals.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len()) }
            > 0
        {}
    }

    fn take_requests(&mut self, index: usize) {
        for _ in 0..REQUESTS_PER_ROUND {
            let Some(client) = &mut self.clients[index] else { return };
            let Some((request, descriptors)) = client.inbox.take(&client.socket, &mut self.buffer) else {
                return;
            };
            match request {
                Some(Request::Spawn(child, command)) => self.start(index, child, &command),
                Some(Request::Signal(child, signal)) => self.signal(child, signal),
                Some(Request::Adopt(child)) => self.adopt(index, child),
                Some(Request::Lease(until)) => client.inbox.lease = Some(until),
                Some(Request::AddClient) => {
                    descriptors.into_iter().for_each(|socket| self.add_client(socket))
                }
                None => return self.leave(index),
            }
        }
    }

    fn start(&mut self, index: usize, child: ChildId, command: &Command) {
        if let Some(lease) = command.lease
            && self.clients[index].as_mut().is_none_or(|client| {
                let now = clock::instant();
                client.inbox.refresh_lease(now, &client.socket, &mut self.buffer);
                client.inbox.lease.is_none_or(|until| until + lease.extension <= now)
            })
        {
            return self.report(index, child, ChildEvent::Stopped(StopCause::LeaseExpired), Vec::new());
        }
        let started = if self.children.len() < CHILDREN_MAX {
            spawn::spawn(child, command, &mut self.defaults)
        } else {
            Err(format!(
                "cannot start {}: the limit of {CHILDREN_MAX} child processes has been reached",
                command.program
            ))
        };
        match started {
            Ok(started) => {
                self.spares_orphans |= command.sandbox.leaves_descendants;
                let spawn::Child { program, memory, folder, .. } = started;
                let owned = OwnedChild {
                    child,
                    owners: vec![index],
                    folder,
                    program,
                    memory,
                    lease: command
                        .lease
                        .map(|lease| ChildLease::Held { grace: lease.grace, extension: lease.extension }),
                    group_stop: command.stops_group.then(GroupStop::default),
                    started_at: Instant::now(),
                };
                self.children.insert(started.pid, owned);
                self.pids.insert(child, started.pid);
                let what = ChildEvent::Started { pid: program.unsigned_abs() };
                self.report(index, child, what, started.pipes);
            }
            Err(sentence) => self.report(index, child, ChildEvent::Unstarted(sentence.into()), Vec::new()),
        }
    }

    fn signal(&mut self, child: ChildId, signal: i32) {
        if let Some(pid) = self.pids.get(&child)
            && let Some(owned) = self.children.get_mut(pid)
        {
            match &mut owned.group_stop {
                Some(stop) => stop.signal(*pid, signal, &mut self.processes),
                None => owned.signal(*pid, signal),
            }
        }
    }

    /// Adds a client, reusing the index of a disconnected one if possible.
    fn add_client(&mut self, socket: OwnedFd) {
        let client = Some(Client::new(socket));
        match self.clients.iter().position(Option::is_none) {
            Some(free) => self.clients[free] = client,
            None => self.clients.push(client),
        }
    }

    fn adopt(&mut self, index: usize, child: ChildId) {
        let what = match self.pids.get(&child).and_then(|pid| self.children.get_mut(pid)) {
            Some(owned) => {
                if !owned.owners.contains(&index) {
                    owned.owners.push(index);
                }
                ChildEvent::Started { pid: owned.program.unsigned_abs() }
            }
            None => ChildEvent::Unstarted("the child exited before the new process took it over".into()),
        };
        self.report(index, child, what, Vec::new());
    }

    /// Removes a disconnected client, and kills those of its children that have no other owner.
    fn leave(&mut self, index: usize) {
        self.clients[index] = None;
        for (pid, owned) in &mut self.children {
            let had = owned.owners.len();
            owned.owners.retain(|owner| *owner != index);
            if owned.owners.is_empty() && had > 0 {
                owned.signal(*pid, libc::SIGKILL);
            }
        }
    }

    fn report(&mut self, index: usize, child: ChildId, what: ChildEvent, pipes: Vec<(PipeKind, OwnedFd)>) {
        let (pipes, ends) = pipes.into_iter().unzip();
        if let Some(client) = &mut self.clients[index] {
            client.reports.push_back((protocol::write_report(&Report { child, what, pipes }), ends));
        }
    }

    /// Sends queued reports without blocking. Returns true if the send must be retried after a delay, because the
    /// kernel lacked memory or this user had too many descriptors in flight.
    fn send_reports(&mut self, index: usize) -> bool {
        while let Some(client) = &mut self.clients[index] {
            let Some((bytes, pipes)) = client.reports.front() else { return false };
            match packet_socket::send(&client.socket, bytes, pipes) {
                Ok(()) => {
                    client.reports.pop_front();
                }
                Err(error) => match error.raw_os_error() {
                    Some(libc::EAGAIN) => return false,
                    Some(libc::EINTR) => {}
                    Some(libc::ETOOMANYREFS | libc::ENOBUFS | libc::ENOMEM) => return true,
                    _ => self.leave(index),
                },
            }
        }
        false
    }

    /// Reaps all exited processes, including orphaned grandchildren, and reports exited children to their owners.
    fn reap(&mut self) {
        while let Some((pid, end)) = next_exited() {
            let Some(owned) = self.children.get_mut(&pid) else {
                reap_one(pid);
                continue;
            };
            if let Some(stop) = owned.group_stop.as_mut().filter(|stop| stop.has_begun()) {
                stop.leader_exit = Some(end);
                reap_one(pid);
                continue;
            }
            // Kill the rest of the group before reaping its leader. Once the leader has been reaped, the group's ID
            // could be reused.
            kill_group(pid, libc::SIGKILL);
            reap_one(pid);
            self.report_exit(pid, end);
        }
        let ended: Vec<_> = self
            .children
            .iter_mut()
            .filter_map(|(pid, owned)| {
                Some((*pid, owned.group_stop.as_mut()?.advance(*pid, &mut self.processes)?))
            })
            .collect();
        for (pid, end) in ended {
            self.report_exit(pid, end);
        }
    }

    fn report_exit(&mut self, pid: libc::pid_t, end: ChildEvent) {
        let Some(owned) = self.children.remove(&pid) else { return };
        self.pids.remove(&owned.child);
        owned.folder.as_deref().map(remove_folder);
        let excess = owned
            .memory
            .as_ref()
            .and_then(MemoryLimit::excess)
            .map(|usage| StopCause::OutOfMemory(usage.into()));
        let expired = owned.lease.is_some_and(ChildLease::has_expired).then_some(StopCause::LeaseExpired);
        let end = expired.or(excess).map_or(end, ChildEvent::Stopped);
        for owner in owned.owners {
            self.report(owner, owned.child, end.clone(), Vec::new());
        }
    }

    /// Kills all descendants. Each round kills the direct children. Their own children are then reparented to this
    /// process, and are killed in the next round. If orphans are spared, each watcher kills its own tree instead.
    fn end(&mut self) -> io::Result<()> {
        let began = Instant::now();
        // Remove the directories in this process, because a process forked for that purpose would be killed along with
        // the children.
        let folders: Vec<_> = self.children.values_mut().filter_map(|owned| owned.folder.take()).collect();
        for pid in self.children.keys() {
            kill_group(*pid, libc::SIGKILL);
        }
        while began.elapsed() < ENDING_MAX {
            self.reap();
            if has_no_child() || (self.spares_orphans && self.children.is_empty()) {
                folders.iter().for_each(|folder| remove_now(folder));
                return Ok(());
            }
            if !self.spares_orphans {
                kill_children();
            }
            self.poll(RETRY_MS, false)?;
            self.drain_child_signals();
        }
        Ok(())
    }

    /// Runs the cleanup command and waits for it. A failure to start it is ignored, because no client is left to
    /// notify.
    fn clean_up(&mut self, cleanup: &Command) -> io::Result<()> {
        let Ok(started) = spawn::spawn(ChildId(0), cleanup, &mut self.defaults) else { return Ok(()) };
        let began = Instant::now();
        while began.elapsed() < CLEANUP_MAX {
            while let Some((pid, _)) = next_exited() {
                reap_one(pid);
            }
            if has_no_child() {
                return Ok(());
            }
            self.poll(RETRY_MS, false)?;
            self.drain_child_signals();
        }
        kill_group(started.pid, libc::SIGKILL);
        Ok(())
    }
}
