//! Registration of functions, and their eviction when they are too many, too large or long unused. `shared_store/lua/functions.lua`
//! evicts in the same order.
//!
//! Every core knows all functions, and any core may have tasks that need one. A core that is short of space therefore proposes its least
//! recently used functions for eviction to all cores, including itself. Each core replies with the proposed functions that it still needs.
//! A function is evicted only if no core needs it. Between sending its reply and learning the outcome, a core rejects calls to the proposed
//! functions that it did not report as needed. This ensures that no task is ever left without its function.

use super::record::{self, Record};
use super::{AfterCommit, Store};
use crate::config::Limits;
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

/// A registration evicts the functions that have not been used for this long.
const FUNCTION_TTL: Duration = Duration::from_secs(90 * 24 * 3600);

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

    /// Whether another function can be registered now. Starts an eviction round to make room for it and for its `bytes`.
    pub(crate) fn has_room_for_function(&mut self, bytes: usize, cx: &mut impl Cx) -> bool {
        if self.removal.is_none() {
            let unused = self.pick_unused_functions(bytes, cx);
            if let Some((used, _)) = unused.last() {
                let functions: Vec<u128> = unused.iter().map(|(_, id)| id.0).collect();
                let message = Message::RetireFunctions { functions: functions.clone(), used: used.nanos() };
                cx.send_to_all_cores(message);
                let missing_answers = cx.shard().cores;
                self.removal = Some(Removal { functions, needed: BTreeSet::new(), missing_answers });
            }
        }
        self.functions.len() < self.config.limits.functions_max
    }

    /// Returns the functions to evict before one of size `bytes` is added, least recently used first, each with the time of its last use.
    fn pick_unused_functions(&mut self, bytes: usize, cx: &impl Context) -> Vec<(Instant, Uuid)> {
        let Limits { functions_max, bytes_max, .. } = self.config.limits;
        let step = 1 + functions_max / STEP_PART;
        let count = if self.functions.len() + step > functions_max { step } else { 0 };
        let known = self.functions.iter().filter(|(_, function)| function.retired_by.is_none());
        let mut known: Vec<_> = known.map(|(id, function)| (function.used, id, function.bytes())).collect();
        // `bytes_max` is this core's share, but the cores share the functions.
        let bytes_max = bytes_max.saturating_mul(cx.shard().cores.into());
        let total = bytes + known.iter().map(|(.., bytes)| bytes).sum::<usize>();
        let mut excess = total.saturating_sub(bytes_max);
        let is_expired = |used: Instant| used + FUNCTION_TTL <= cx.now();
        let mut unused = Vec::new();
        if count == 0 && excess == 0 && !known.iter().any(|(used, ..)| is_expired(*used)) {
            return unused;
        }
        known.sort_unstable();
        let needed: BTreeSet<Uuid> = self.needed_functions().collect();
        for (used, id, bytes) in known {
            if unused.len() >= count && excess == 0 && !is_expired(used) {
                break;
            } else if needed.contains(&id) {
                self.functions.mark_used(id, cx.now());
            } else {
                excess = excess.saturating_sub(bytes);
                unused.push((used, id));
            }
        }
        unused
    }

    /// Returns the function of each task that may still run on this core.
    fn needed_functions(&self) -> impl Iterator<Item = Uuid> {
        // A task needs its function until its result is durable. A dead task (one that has used up its attempts) needs it even after that,
        // because a client may retry the task.
        let is_over = |state| matches!(state, TaskState::Ended(result) if result.outcome != Outcome::Dead);
        let open = self.tasks.iter().filter(move |(_, state)| !is_over(*state));
        open.map(|(task, _)| &task.call).chain(self.staged.calls()).map(|call| call.function)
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
        let mut needed: BTreeSet<Uuid> =
            self.needed_functions().filter(|id| functions.contains(id)).collect();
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
        self.permits.semaphores.prune(cx.now());
        let mut names = core::mem::take(&mut self.functions.evicted_names);
        for id in removed {
            names.insert(id, self.functions.name(id).into());
            self.functions.remove(id);
            if self.ownership.owner(id) == self.core {
                self.log.append(&Record::Removed { id }, None, cx);
            }
        }
        let called = self.tasks.iter().map(|(task, _)| task.call.function);
        self.functions.evicted_names = called.filter_map(|id| names.remove_entry(&id)).collect();
    }

    /// Makes the `kept` functions callable again. Core `by` proposed to evict them, but some core still needs them.
    pub(crate) fn keep_functions(&mut self, by: CoreId, kept: impl Iterator<Item = Uuid>, now: Instant) {
        for id in kept {
            self.functions.mark_used(id, now);
            if let Some(function) = self.functions.get_mut(id) {
                function.retired_by = function.retired_by.filter(|other| *other != by);
            }
        }
    }
}
