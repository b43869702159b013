//! Registration of functions, and their eviction when there are too many.
//!
//! Every core knows all functions, and any core may have tasks that need one. A core that is short of space therefore proposes its least
//! recently used functions for eviction to all cores, including itself. Each core replies with the proposed functions that it still needs.
//! A function is evicted only if no core needs it. Between sending its reply and learning the outcome, a core rejects calls to the proposed
//! functions that it did not report as needed. This ensures that no task is ever left without its function.

use super::record::{self, Record};
use super::{AfterCommit, Store};
use crate::functions::Function;
use crate::message::{Cx, Message};
use crate::tasks::{Outcome, TaskState};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Context, CoreId, Instant};
use std::collections::BTreeSet;

/// One eviction round proposes about `functions_max / STEP_PART` functions. A round starts before `functions_max` is reached, so that
/// clients rarely have to wait for room.
const STEP_PART: usize = 64;

/// An upper bound on the time that a newly registered function takes to reach the other cores.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// An eviction round in progress, with the functions that this core has proposed and the replies so far.
#[derive(Debug)]
pub(super) struct Removal {
    functions: Vec<u128>,
    needed: BTreeSet<u128>,
    missing_answers: u16,
}

impl Store {
    pub(crate) fn register_function(&mut self, id: Uuid, function: Function, cx: &mut impl Context) {
        record::of_function(id, &function, |record| self.log.append(record, None, cx));
        self.log.after_all(AfterCommit::FunctionStored(id));
        self.functions.add(id, function);
    }

    /// Whether another function can be registered now. Starts an eviction round when the limit is near.
    pub(crate) fn has_room_for_function(&mut self, cx: &mut impl Cx) -> bool {
        let (count, functions_max) = (self.functions.len(), self.config.limits.functions_max);
        let step = 1 + functions_max / STEP_PART;
        if count + step > functions_max && self.removal.is_none() {
            let known = self.functions.iter().filter(|(_, function)| function.retired_by.is_none());
            let mut oldest: Vec<(Instant, Uuid)> = known.map(|(id, function)| (function.used, id)).collect();
            oldest.sort_unstable();
            oldest.truncate(step);
            if let Some((used, _)) = oldest.last() {
                let functions: Vec<u128> = oldest.iter().map(|(_, id)| id.0).collect();
                let message = Message::RetireFunctions { functions: functions.clone(), used: used.nanos() };
                cx.send_to_all_cores(message);
                let missing_answers = cx.shard().cores;
                self.removal = Some(Removal { functions, needed: BTreeSet::new(), missing_answers });
            }
        }
        count < functions_max
    }

    /// Replies to the core `by`, which proposes to evict `functions`. That core has not used any of them after the time
    /// `used`.
    pub(crate) fn retire_functions(
        &mut self,
        by: CoreId,
        functions: &BTreeSet<Uuid>,
        used: Instant,
        cx: &mut impl Cx,
    ) {
        // A task needs its function until its result is durable. A dead task (one that has used up its attempts) needs it even after that,
        // because a client may retry the task.
        let is_over = |state| matches!(state, TaskState::Ended(result) if result.outcome != Outcome::Dead);
        let open = self.tasks.iter().filter(|(_, state)| !is_over(*state));
        let open = open.map(|(task, _)| &task.call).chain(self.staged.calls());
        let open = open.map(|call| call.function).filter(|id| functions.contains(id));
        let mut needed: BTreeSet<Uuid> = open.collect();
        for id in functions {
            match self.functions.get_mut(*id) {
                Some(function)
                    if function.retired_by.is_none()
                        && function.used <= used + DELAY_MAX
                        && !needed.contains(id) =>
                {
                    function.retired_by = Some(by);
                }
                Some(_) | None => drop(needed.insert(*id)),
            }
        }
        let needed = needed.iter().map(|id| id.0).collect();
        cx.send_to_core(by, Message::FunctionsNeeded { functions: needed });
    }

    /// Records one core's reply. Once all have replied, evicts the functions that no core needs.
    pub(crate) fn on_functions_needed(&mut self, needed: impl Iterator<Item = u128>, cx: &mut impl Cx) {
        let Some(removal) = &mut self.removal else { return };
        removal.needed.extend(needed);
        removal.missing_answers -= 1;
        if removal.missing_answers == 0
            && let Some(Removal { functions, needed, .. }) = self.removal.take()
        {
            let (kept, removed) = functions.into_iter().partition(|id| needed.contains(id));
            cx.send_to_all_cores(Message::RemoveFunctions { removed, kept });
        }
    }

    /// Removes functions that no core needs.
    pub(crate) fn remove_functions(&mut self, removed: impl Iterator<Item = Uuid>, cx: &mut impl Context) {
        for id in removed {
            self.functions.remove(id);
            if self.ownership.owner(id) == self.core {
                self.log.append(&Record::Removed { id }, None, cx);
            }
        }
    }

    /// Makes the `kept` functions callable again. Core `by` proposed to evict them, but some core still needs them.
    pub(crate) fn keep_functions(&mut self, by: CoreId, kept: impl Iterator<Item = Uuid>, now: Instant) {
        for id in kept {
            if let Some(function) = self.functions.get_mut(id) {
                function.used = now;
                function.retired_by = function.retired_by.filter(|other| *other != by);
            }
        }
    }
}
