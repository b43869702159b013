//! Decides when a shutdown or a `stop-first` deploy may begin to keep visitors out.
//!
//! Nothing replaces the stopping processes at once, so a drain that accepts no requests would be an outage, and one endless stream would
//! make it last for the whole drain timeout. During a *wind-down*, the old processes therefore serve as usual. It waits for the workers,
//! for all WebSockets and event streams, for the requests that were open at its start, and once more for those that have begun in the
//! meantime. A busy site always has newer requests. These get their whole drain timeout in the drain that follows (`proxy::drain`).

use super::{Pool, log};
use crate::config::Role;
use crate::message::{Context, Survey, SurveyResult, broadcast};
use machine::Instant;
use std::time::Duration;

/// The pause between two surveys of the cores. Each survey may visit all connections.
const SURVEY_INTERVAL: Duration = Duration::from_millis(100);

/// How long the wind-down waits for a worker after its SIGKILL. The process may be stuck in the kernel.
const KILL_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
enum State {
    Due(Instant),
    Surveying { awaited_cores: u16, has_requests: bool },
}

#[derive(Debug)]
pub(super) struct WindDown {
    survey: Survey,
    state: State,
    /// The end of the drain timeout.
    deadline: Instant,
    is_second_wait: bool,
    /// The logger, until the wait has been announced.
    inform: Option<fn(&str)>,
}

impl WindDown {
    /// Begins the wind-down of an application, or that of the whole balancer if `app` is `None`.
    pub(super) fn new(app: Option<&str>, drain: Duration, inform: Option<fn(&str)>, now: Instant) -> Self {
        Self {
            survey: Survey { app: app.map(Into::into), since: now, begun_by: now },
            state: State::Due(now),
            deadline: now + drain,
            is_second_wait: false,
            inform,
        }
    }

    pub(super) fn began_at(&self) -> Instant {
        self.survey.since
    }

    pub(super) fn on_result(&mut self, result: &SurveyResult) {
        if let State::Surveying { awaited_cores, has_requests } = &mut self.state
            && result.survey == self.survey
        {
            *awaited_cores = awaited_cores.saturating_sub(1);
            *has_requests |= result.has_requests;
        }
    }

    pub(super) fn next_tick(&self) -> Option<Instant> {
        match self.state {
            State::Due(at) => Some(at),
            State::Surveying { .. } => None,
        }
    }

    /// Takes the next step, and returns whether the wind-down is over. `pools` are the pools that are to stop.
    pub(super) fn advance<'a>(
        &mut self,
        mut pools: impl Iterator<Item = &'a Pool>,
        cx: &mut impl Context,
    ) -> bool {
        let now = cx.now();
        match self.state {
            State::Due(at) if at <= now => self.begin_survey(cx),
            State::Surveying { awaited_cores: 0, has_requests } => {
                if (has_requests && now < self.deadline) || pools.any(|pool| self.must_wait_for(pool, now)) {
                    let message = "still serving until the open requests and the workers have finished";
                    log(self.inform.take(), self.survey.app.as_deref().unwrap_or("stopping"), message);
                    self.state = State::Due(now + SURVEY_INTERVAL);
                } else if core::mem::replace(&mut self.is_second_wait, true) {
                    return true;
                } else {
                    self.survey.begun_by = now;
                    self.begin_survey(cx);
                }
            }
            State::Due(_) | State::Surveying { .. } => {}
        }
        false
    }

    fn begin_survey(&mut self, cx: &mut impl Context) {
        broadcast(&self.survey, cx);
        self.state = State::Surveying { awaited_cores: cx.shard().cores, has_requests: false };
    }

    /// Whether a pool has work that the cores do not see: a worker's task, or the requests of the process from before a hot upgrade.
    fn must_wait_for(&self, pool: &Pool, now: Instant) -> bool {
        let registry = &pool.registry;
        match pool.config.role {
            Role::Worker(_) => {
                !pool.has_ended() && now < self.survey.since + pool.config.timeouts.stop + KILL_TIME
            }
            // The previous process does not outlive a shutdown under systemd. After two hot upgrades in a row, the exit of the first process
            // goes unnoticed, and a shutdown does not wait on that suspicion.
            Role::Replicas if self.survey.app.is_none() => {
                now < self.deadline && registry.awaits_predecessor()
            }
            Role::Replicas => {
                now < self.deadline
                    && !registry.is_static()
                    && (registry.is_shared() || registry.awaits_predecessor())
            }
            Role::Release => false,
        }
    }
}
