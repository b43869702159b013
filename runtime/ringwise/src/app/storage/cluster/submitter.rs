//! Runs a node's transactions during its turn, and follows the resulting batch until its outcome is known.

use super::message::Step;
use super::state::{Stamp, State};
use super::turns::TURN_TIMEOUT;
use crate::app::error::HttpError;
use crate::app::storage::draft::{BATCH_BYTES, Changes};
use crate::app::storage::{Body, Caller, Outcome};
use crate::durable_map::write_record;
use machine::{Instant, NodeId};
use std::collections::VecDeque;
use std::time::Duration;

/// The room in a batch for its stamp and for the header of its record.
pub(super) const HEADER_BYTES: usize = 2 * Stamp::BYTES;
/// Limits the time for which a batch keeps the core busy.
const BATCH_TRANSACTIONS_MAX: usize = 1024;
/// A request waits this long for its turn or for a leader, and a batch waits this long for its outcome.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A step is sent again after this time, because messages are lost while a link is down.
const RESEND_DELAY: Duration = Duration::from_millis(500);

type Results = VecDeque<(Caller, Outcome)>;

/// A read or a transaction that has not run yet.
pub(super) struct Waiting {
    pub(super) caller: Caller,
    pub(super) body: Body,
    pub(super) deadline: Instant,
}

impl Waiting {
    pub(super) fn new(caller: Caller, body: Body, now: Instant) -> Self {
        Self { caller, body, deadline: now + TIMEOUT }
    }

    pub(super) fn refuse(self) -> (Caller, Outcome) {
        let message = "this node cannot reach a majority of the nodes, so nothing was changed";
        (self.caller, Err(HttpError::new(503, message)))
    }
}

enum Stage {
    Idle,
    Asking,
    /// The turn can be used once this node has `version`, but not after `until`.
    Granted {
        version: u64,
        until: Instant,
    },
    /// This node has missed a turn because it lacked `version`. Asking again would only delay the other nodes.
    Lagging {
        version: u64,
    },
    Submitted(Batch),
}

struct Batch {
    stamp: Stamp,
    command: Vec<u8>,
    results: Results,
    deadline: Instant,
}

pub(super) struct Submitter {
    me: NodeId,
    last_id: u64,
    waiting: VecDeque<Waiting>,
    stage: Stage,
    /// The leader that was sent this stage's step, and the time at which the step is sent again.
    sent: Option<(NodeId, Instant)>,
    /// Whether another node has overtaken the last batch.
    has_lost: bool,
}

impl Submitter {
    pub(super) fn new(me: NodeId, last_id: u64) -> Self {
        Self { me, last_id, waiting: VecDeque::new(), stage: Stage::Idle, sent: None, has_lost: false }
    }

    pub(super) fn push(&mut self, transaction: Waiting) {
        self.waiting.push_back(transaction);
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }

    /// Returns false if this node has no use for the turn.
    pub(super) fn on_turn(&mut self, version: u64, now: Instant) -> bool {
        let is_wanted = matches!(self.stage, Stage::Asking | Stage::Granted { .. });
        if is_wanted {
            self.enter(Stage::Granted { version, until: now + TURN_TIMEOUT / 2 });
        }
        is_wanted
    }

    /// Moves on as far as possible, and returns the step to send to the leader.
    pub(super) fn advance(
        &mut self,
        leader: Option<NodeId>,
        state: &State,
        now: Instant,
        finished: &mut Results,
    ) -> Option<(NodeId, Step)> {
        self.settle(state, now, finished);
        while let Some(expired) = self.waiting.pop_front_if(|waiting| waiting.deadline <= now) {
            finished.push_back(expired.refuse());
        }
        match self.stage {
            Stage::Submitted(_) => {}
            _ if self.waiting.is_empty() => self.enter(Stage::Idle),
            Stage::Idle => self.enter(Stage::Asking),
            Stage::Lagging { version } if version <= state.version => self.enter(Stage::Asking),
            Stage::Granted { version, until } if until <= now => {
                self.enter(if version <= state.version { Stage::Asking } else { Stage::Lagging { version } });
            }
            Stage::Granted { version, .. } if version <= state.version => {
                let batch = self.run_batch(state, now);
                self.enter(Stage::Submitted(batch));
            }
            Stage::Asking | Stage::Granted { .. } | Stage::Lagging { .. } => {}
        }
        let leader =
            leader.filter(|leader| self.sent.is_none_or(|(to, again)| to != *leader || again <= now))?;
        let step = match &self.stage {
            Stage::Idle | Stage::Granted { .. } | Stage::Lagging { .. } => return None,
            Stage::Asking => Step::Ask { has_lost: self.has_lost },
            Stage::Submitted(batch) => Step::Batch(batch.command.clone()),
        };
        self.sent = Some((leader, now + RESEND_DELAY));
        Some((leader, step))
    }

    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.sent = None;
    }

    /// Releases the results of the submitted batch, if its outcome is known or overdue.
    fn settle(&mut self, state: &State, now: Instant, finished: &mut Results) {
        let Stage::Submitted(batch) = &mut self.stage else { return };
        let outcome = state.outcome(batch.stamp);
        self.has_lost = outcome == Some(false);
        let error = match outcome {
            Some(true) => None,
            Some(false) => Some(HttpError::new(503, "another node wrote first, so nothing was changed")),
            None if batch.deadline <= now => {
                Some(HttpError::new(504, "the change was not confirmed, and may or may not take effect"))
            }
            None => return,
        };
        let results = batch.results.drain(..);
        finished.extend(results.map(|(caller, outcome)| (caller, error.clone().map_or(outcome, Err))));
        self.enter(Stage::Idle);
    }

    /// Runs waiting transactions. A batch without changes is submitted too, because only its commit shows that it has read current data.
    fn run_batch(&mut self, state: &State, now: Instant) -> Batch {
        let mut changes = Changes::in_cluster(state.bytes);
        let mut results = Results::new();
        while HEADER_BYTES + changes.bytes() < BATCH_BYTES
            && results.len() < BATCH_TRANSACTIONS_MAX
            && let Some(Waiting { caller, body, .. }) = self.waiting.pop_front()
        {
            results.push_back((caller, changes.run(&state.entries, body)));
        }
        self.last_id = self.last_id.wrapping_add(1);
        let stamp = Stamp { node: self.me, id: self.last_id, base: state.version };
        let mut command = Vec::with_capacity(HEADER_BYTES + changes.bytes());
        stamp.write(&mut command);
        write_record(changes.operations(), &mut command);
        Batch { stamp, command, results, deadline: now + TIMEOUT }
    }
}
