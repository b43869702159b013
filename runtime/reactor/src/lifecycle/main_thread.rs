//! The main thread's loop. It waits for signals and for reports from the cores, and commands the cores to reload,
//! upgrade and shut down.
//!
//! The first termination signal starts a shutdown, and the second signal makes the process exit immediately. After a
//! hot upgrade, the old process shuts down without a signal, and may be configured to take longer. If a termination
//! signal arrives during that shutdown, the remaining time is limited to the normal shutdown timeout. A service that
//! delays its shutdown receives the first signal as an event instead.

use super::commands::{CoreCommand, CoreReport};
use super::fatal::{self, ExitError};
use super::restart::Restarter;
use super::signals::{Signals, has_signalled_itself};
use crate::config::RuntimeConfig;
use crate::cores::channels::CoreHandles;
use crate::hot_upgrade::child::{Progress, UpgradeChild};
use crate::metrics::collector::collect;
use crate::stand_in::EarlyConnection;
use crate::timers::clock;
use crate::tls::Provider;
use crate::wal::generations::Generations;
use flume::{Receiver, Sender};
use machine::CoreId;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The margin by which the cores' deadline precedes the end of the shutdown timeout. Halfway through this margin, the
/// main thread stops any cores that are still running, so that the process exits in time. For short timeouts, the
/// margin is reduced to a quarter of `shutdown_timeout`.
const GRACE: Duration = Duration::from_millis(200);
/// How long a restart waits for the cores to stop. A core stops only when its disk writes have completed, so that these writes cannot
/// overwrite data of the restarted program. If a core takes longer, it is ended abruptly, as if by `kill -9`.
const ABANDON_MAX: Duration = Duration::from_secs(5);
/// If a signal has interrupted the program's job, the process dies this long after the shutdown timeout, even if the job blocks a core.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// How long a shutdown waits for accepted TLS clients to finish their handshakes and send a request. Without this wait, the service
/// would close their connections as idle ones, and clients do not retry the first request of a connection.
const NEW_TLS_CLIENT_WAIT: Duration = Duration::from_millis(500);
/// The same wait in a hot upgrade, where it allows for retransmissions on a slow network. New clients already reach the new process,
/// but the old service learns that much later that it has been replaced.
const NEW_TLS_CLIENT_WAIT_IN_UPGRADE: Duration = Duration::from_secs(10);
/// The interval at which certificate files are checked for changes.
const CERTIFICATE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Why the cores have exited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Finished,
    /// Another process has taken over.
    Upgraded,
    /// A service has requested a restart.
    Restart,
}

enum Event {
    Signal(i32),
    Report(CoreReport),
    Upgrade(Progress),
    Nothing,
    AllEnded,
}

pub(crate) struct MainThread<'a, C> {
    pub(crate) config: &'a mut RuntimeConfig<C>,
    pub(crate) cores: &'a CoreHandles,
    pub(crate) restarter: &'a Restarter,
    pub(crate) reports: Receiver<CoreReport>,
    pub(crate) signals: &'a Signals,
    /// Coordinates the cores while they recover their logs.
    pub(crate) generations: Option<&'a Generations>,
    /// A channel to each core for reloaded configurations.
    pub(crate) configs: Vec<Sender<C>>,
    /// While the cores recover their logs, a `StandIn` can answer clients on the main thread. These are its connections, which are passed
    /// to the cores once all cores have started.
    pub(crate) early_connections: Vec<EarlyConnection>,
    /// The result of `Service::delays_shutdown`.
    pub(crate) is_shutdown_delayed: bool,
}

#[derive(Default)]
struct State {
    started: usize,
    not_accepting: usize,
    complete: usize,
    /// The shutdown deadline, or `None` if no shutdown has begun.
    ends_at: Option<Instant>,
    /// How often SIGTERM or SIGINT has arrived. After a hot upgrade, the shutdown begins without such a signal.
    terminations: u32,
    /// Whether some core acknowledges writes before they are durable.
    acknowledges_early: bool,
    failure: Option<ExitError>,
    restart_reason: Option<String>,
    /// Whether SIGUSR2 arrived during startup, before every core had reported `Started`. The upgrade then begins after
    /// startup. Ignoring the signal would be wrong: some cores may already be serving clients, so the sender of the
    /// signal has reason to believe that the process is ready.
    is_upgrade_deferred: bool,
    upgrade: Upgrade,
}

impl State {
    /// Counts a termination signal, and ends the process at the second one. The signal of [`terminate`](crate::terminate) is left out,
    /// because a service manager sends its first SIGTERM right after a stop command such as `redis-cli shutdown`.
    fn count_termination(&mut self, signals: &Signals) {
        self.terminations += 1;
        if self.terminations < 2 + u32::from(has_signalled_itself()) {
            return;
        }
        signals.die_if_interrupted();
        if self.acknowledges_early {
            fatal::exit(ExitError::cut_short("a second signal has ended the shutdown"));
        }
        std::process::exit(0)
    }
}

#[derive(Default)]
struct Upgrade {
    child: Option<UpgradeChild>,
    exported: Vec<(CoreId, Vec<u8>)>,
    /// Whether the cores have been asked to export their state.
    has_begun: bool,
    /// Whether the new process is serving.
    is_done: bool,
}

impl<C> Drop for MainThread<'_, C> {
    /// Stops the cores if this thread panics, for example in `on_ready`. They would otherwise run forever.
    fn drop(&mut self) {
        if std::thread::panicking() {
            (0..self.cores.len()).for_each(|core| self.cores.command(CoreId(core as u16), CoreCommand::Stop));
        }
    }
}

impl<C: Clone> MainThread<'_, C> {
    /// Runs until every core has exited.
    pub(crate) fn run(mut self) -> Result<Outcome, ExitError> {
        let mut state = State::default();
        let mut hook_at = self.config.metrics_hook.as_ref().map(|(period, _)| Instant::now() + *period);
        let mut check_at = self.config.listen.has_certificate_files().then(Instant::now);
        while state.complete < self.cores.len() {
            let until = [hook_at, check_at, state.ends_at].into_iter().flatten().min();
            let event = self.next_event(&state.upgrade, until);
            if self.handle(event, &mut state).is_break() {
                break;
            }
            let now = Instant::now();
            if let Some(at) = state.ends_at.as_mut().filter(|at| **at <= now) {
                if !super::postponement::is_exit_postponed() {
                    break;
                }
                *at = now + GRACE;
            }
            if check_at.is_some_and(|at| at <= now) {
                self.reload_certificates(|provider| provider.reload_if_changed());
                check_at = Some(now + CERTIFICATE_CHECK_EVERY);
            }
            if let (Some(at), Some((period, show))) = (&mut hook_at, &mut self.config.metrics_hook)
                && *at <= now
            {
                show(&collect(self.cores));
                // Keep to the original schedule, and skip any missed periods.
                while *at <= now {
                    *at += *period;
                }
            }
        }
        let is_abandoned = state.restart_reason.is_some();
        self.command_all(|| if is_abandoned { CoreCommand::Abandon } else { CoreCommand::Stop });
        self.give_up_start("another core failed to start");
        if let Some(child) = state.upgrade.child.take().filter(|_| !state.upgrade.is_done) {
            child.abandon();
        }
        let outcome = if state.upgrade.is_done { Outcome::Upgraded } else { Outcome::Finished };
        if let Some(why) = &state.restart_reason {
            let is_exiting = state.ends_at.is_some();
            (self.config.warn)(&format!(
                "{}: {why}",
                if is_exiting { "exiting early" } else { "restarting" }
            ));
            self.wait_for_abandoned_cores(is_exiting);
            return Ok(if is_exiting { outcome } else { Outcome::Restart });
        }
        let unfinished = self.wait_for_cores(&mut state);
        match (state.failure, unfinished.first()) {
            (Some(failure), _) => Err(failure),
            (None, Some(core)) if self.config.must_complete => {
                let after_upgrade = self.config.upgrade_timeout.filter(|_| state.upgrade.is_done);
                Err(ExitError::unfinished(*core, after_upgrade.unwrap_or(self.config.shutdown_timeout)))
            }
            (None, Some(_)) if state.acknowledges_early => {
                Err(ExitError::cut_short("the shutdown ran out of time"))
            }
            (None, _) => Ok(outcome),
        }
    }

    fn next_event(&self, upgrade: &Upgrade, until: Option<Instant>) -> Event {
        let mut selector = flume::Selector::new()
            .recv(self.signals.commands(), |signal| signal.map_or(Event::Nothing, Event::Signal))
            .recv(&self.reports, |report| report.map_or(Event::AllEnded, Event::Report));
        // The channel is closed after the final progress report.
        if let Some(child) = upgrade.child.as_ref().filter(|_| !upgrade.is_done) {
            selector =
                selector.recv(&child.progress, |progress| progress.map_or(Event::Nothing, Event::Upgrade));
        }
        match until {
            Some(until) => selector.wait_deadline(until).unwrap_or(Event::Nothing),
            None => selector.wait(),
        }
    }

    /// Returns `Break` when the cores must be stopped.
    fn handle(&mut self, event: Event, state: &mut State) -> ControlFlow<()> {
        match event {
            Event::Signal(signal) => self.handle_signal(signal, state),
            Event::Report(report) => self.handle_report(report, state),
            Event::Upgrade(progress) => {
                self.handle_upgrade(progress, state);
                ControlFlow::Continue(())
            }
            Event::Nothing => ControlFlow::Continue(()),
            Event::AllEnded => ControlFlow::Break(()),
        }
    }

    fn handle_signal(&mut self, signal: i32, state: &mut State) -> ControlFlow<()> {
        match signal {
            libc::SIGHUP => self.reload(None),
            libc::SIGUSR2 if state.ends_at.is_some() || state.terminations > 0 => {
                (self.config.warn)("a hot upgrade is not possible during shutdown");
            }
            libc::SIGUSR2 if state.started < self.cores.len() => state.is_upgrade_deferred = true,
            libc::SIGUSR2 => self.start_upgrade(&mut state.upgrade),
            _ => return self.handle_termination_signal(state),
        }
        ControlFlow::Continue(())
    }

    /// Handles SIGTERM or SIGINT. The first signal requests a graceful shutdown, and the second ends the process immediately.
    fn handle_termination_signal(&self, state: &mut State) -> ControlFlow<()> {
        if self.is_shutdown_delayed && state.terminations > 0 {
            (self.config.warn)("a second signal has ended the shutdown, so all open work is interrupted");
        }
        state.count_termination(self.signals);
        match state.ends_at {
            // During recovery there is no work to finish, and recovery may take a long time, so abort it.
            None if self.give_up_start("the process received a termination signal") => {
                state.ends_at = Some(Instant::now());
                return ControlFlow::Break(());
            }
            _ if self.is_shutdown_delayed => self.command_all(|| CoreCommand::TerminationSignal),
            Some(at) => state.ends_at = Some(self.end_sooner(at)),
            None => state.ends_at = Some(self.begin_shutdown()),
        }
        ControlFlow::Continue(())
    }

    fn handle_report(&mut self, report: CoreReport, state: &mut State) -> ControlFlow<()> {
        match report {
            CoreReport::Started { acknowledges_early } => {
                state.acknowledges_early |= acknowledges_early;
                state.started += 1;
                if state.started == self.cores.len() {
                    self.hand_over_early_connections();
                    self.config.listen.close_removed();
                    std::mem::replace(&mut self.config.on_ready, Box::new(|| {}))();
                    if let Some(handover) = self.config.handover.take() {
                        handover.report_serving();
                    }
                    if state.is_upgrade_deferred {
                        return self.handle_signal(libc::SIGUSR2, state);
                    }
                }
            }
            CoreReport::NotAccepting => {
                state.not_accepting += 1;
                if state.not_accepting == self.cores.len() {
                    self.shut_down(state.ends_at);
                }
            }
            CoreReport::ShutdownComplete => state.complete += 1,
            CoreReport::Unfinished(_) => unreachable!("no core has been stopped yet"),
            CoreReport::ReloadRequested(core) => self.reload(Some(core)),
            CoreReport::ShutdownRequested => {
                state.ends_at.get_or_insert_with(|| self.begin_shutdown());
            }
            CoreReport::RestartRequested(why) => {
                state.restart_reason = Some(why);
                return ControlFlow::Break(());
            }
            CoreReport::ExportedState(core, exported) => {
                let upgrade = &mut state.upgrade;
                upgrade.exported.push((core, exported));
                if upgrade.exported.len() == self.cores.len()
                    && let Some(child) = &upgrade.child
                {
                    child.send_state(std::mem::take(&mut upgrade.exported));
                }
            }
            CoreReport::Failed(failure) | CoreReport::LostWrites(failure) => {
                state.failure = Some(failure);
                return ControlFlow::Break(());
            }
            // A core's thread has ended unexpectedly. Its error is returned when the thread is joined.
            CoreReport::Ended => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    /// Distributes the connections that the `StandIn` accepted during recovery. Each connection goes to a core that
    /// listens at the address on which the connection was accepted.
    fn hand_over_early_connections(&mut self) {
        for (index, (at, fd)) in self.early_connections.drain(..).enumerate() {
            let mut cores = (0..self.cores.len()).map(|offset| (index + offset) % self.cores.len());
            if let Some(core) = cores.find(|core| self.config.listen.has_joined(at, *core)) {
                self.cores.command(CoreId(core as u16), CoreCommand::Accepted(at.into(), fd));
            }
        }
    }

    fn handle_upgrade(&mut self, progress: Progress, state: &mut State) {
        match progress {
            Progress::Ready => {
                state.upgrade.exported.clear();
                state.upgrade.has_begun = true;
                self.command_all(|| CoreCommand::Upgrade);
            }
            Progress::Serving => {
                state.upgrade.is_done = true;
                self.config.listen.has_successor.store(true, Ordering::Relaxed);
                self.signals.set_unfinished_job(false);
                if state.ends_at.is_none() {
                    let timeout = self.config.upgrade_timeout.unwrap_or(self.config.shutdown_timeout);
                    state.ends_at = Some(self.stop_accepting(timeout, NEW_TLS_CLIENT_WAIT_IN_UPGRADE));
                }
            }
            Progress::Failed(why) => {
                (self.config.warn)(&format!("{why}; this process keeps serving"));
                if std::mem::take(&mut state.upgrade).has_begun {
                    self.command_all(|| CoreCommand::UpgradeAborted);
                }
            }
        }
    }

    /// Aborts log recovery. Returns false if recovery has already finished on all cores, or if there are no logs.
    fn give_up_start(&self, why: &str) -> bool {
        self.generations.is_some_and(|generations| generations.give_up(why))
    }

    /// Sends a command to every core, and to core 0 last. Core 0 may confirm a reload to a client at once, even while this
    /// thread is preempted. The other cores must already have the command then, so that they execute it before they handle that
    /// client's next request.
    fn command_all(&self, command: impl Fn() -> CoreCommand) {
        (0..self.cores.len()).rev().for_each(|core| self.cores.command(CoreId(core as u16), command()));
    }

    fn begin_shutdown(&self) -> Instant {
        self.stop_accepting(self.config.shutdown_timeout, NEW_TLS_CLIENT_WAIT)
    }

    /// Starts the first phase of a shutdown and returns the deadline. Cores are asked to finish only after all of them
    /// have stopped accepting. Otherwise an idle core could exit just before another core passes it a new connection.
    fn stop_accepting(&self, timeout: Duration, tls_wait: Duration) -> Instant {
        self.command_all(|| CoreCommand::StopAccepting(tls_wait.min(timeout / 4)));
        self.end_within(timeout)
    }

    fn end_within(&self, timeout: Duration) -> Instant {
        Instant::now() + timeout.saturating_sub(self.grace() / 2)
    }

    fn shut_down(&self, ends_at: Option<Instant>) {
        let by = self.finish_by(ends_at.unwrap_or_else(|| self.end_within(self.config.shutdown_timeout)));
        self.command_all(|| CoreCommand::ShutDown(by));
    }

    /// Returns the deadline to give to the cores for a shutdown that must be over at `ends_at`. The result uses the
    /// cores' clock.
    fn finish_by(&self, ends_at: Instant) -> machine::Instant {
        let left = ends_at.saturating_duration_since(Instant::now());
        clock::instant() + left.saturating_sub(self.grace() / 2)
    }

    /// Limits the rest of a shutdown that a hot upgrade has begun to `shutdown_timeout`, and returns the new deadline.
    fn end_sooner(&self, ends_at: Instant) -> Instant {
        let sooner = self.end_within(self.config.shutdown_timeout);
        if ends_at <= sooner {
            return ends_at;
        }
        let by = self.finish_by(sooner);
        self.command_all(|| CoreCommand::ShortenShutdown(by));
        sooner
    }

    fn grace(&self) -> Duration {
        GRACE.min(self.config.shutdown_timeout / 4)
    }

    fn reload_certificates(&self, reload: impl FnOnce(&dyn Provider) -> Option<String>) {
        if let Some(provider) = self.config.listen.tls()
            && let Some(warning) = reload(&*provider)
        {
            (self.config.warn)(&warning);
        }
    }

    fn reload(&mut self, requester: Option<CoreId>) {
        self.reload_certificates(|provider| provider.reload());
        let Some(reload) = &mut self.config.reload else { return };
        match reload() {
            Ok(config) => {
                if let Some(timeout_of) = self.config.reloaded_shutdown_timeout {
                    self.config.shutdown_timeout = timeout_of(&config);
                }
                for to in &self.configs {
                    // The send fails only if the core has exited.
                    let _ = to.send(config.clone());
                }
                self.command_all(|| CoreCommand::Reload { requester, outcome: Ok(()) });
            }
            Err(error) => {
                (self.config.warn)(&format!("nothing was reloaded: {}", error.sentence));
                let why: Arc<str> = error.sentence.into();
                self.command_all(|| CoreCommand::Reload { requester, outcome: Err(why.clone()) });
            }
        }
    }

    fn start_upgrade(&self, upgrade: &mut Upgrade) {
        if upgrade.child.is_some() {
            return (self.config.warn)("a hot upgrade is already in progress");
        }
        let start = || UpgradeChild::start(&self.config.listen, self.config.supervisor.as_ref());
        match self.signals.block_for_successor(start) {
            Ok(child) => upgrade.child = Some(child),
            Err(error) => (self.config.warn)(&format!("{}; this process keeps serving", error.sentence)),
        }
    }

    /// Waits for all cores to exit. After [`ABANDON_MAX`], the process restarts or exits without them.
    fn wait_for_abandoned_cores(&self, is_exiting: bool) {
        let deadline = Instant::now() + ABANDON_MAX;
        while self.reports.recv_deadline(deadline).is_ok() {}
        if self.reports.is_disconnected() {
            return;
        }
        if !is_exiting && let Err(error) = self.restarter.restart(self.signals) {
            fatal::exit(error);
        }
        self.signals.die_if_interrupted();
        std::process::exit(0);
    }

    /// Waits for all cores to exit, and returns those whose service had not finished. The operator must be able to end
    /// the process even if a core hangs, so a second termination signal makes the process exit without waiting. If a
    /// core has failed, the first signal already has that effect.
    fn wait_for_cores(&self, state: &mut State) -> Vec<CoreId> {
        let mut unfinished = Vec::new();
        let mut stuck_at = state.ends_at.map(|at| at + STUCK_AFTER);
        loop {
            match self.next_event(&Upgrade::default(), stuck_at.filter(|_| state.terminations > 0)) {
                Event::AllEnded => return unfinished,
                Event::Report(CoreReport::Unfinished(core)) => unfinished.push(core),
                Event::Report(CoreReport::LostWrites(loss)) => _ = state.failure.get_or_insert(loss),
                Event::Signal(libc::SIGTERM | libc::SIGINT) => match &state.failure {
                    Some(failure) => fatal::exit(failure.clone()),
                    None => state.count_termination(self.signals),
                },
                Event::Nothing => {
                    self.signals.die_if_interrupted();
                    stuck_at = None;
                }
                Event::Signal(_) | Event::Report(_) | Event::Upgrade(_) => {}
            }
        }
    }
}
