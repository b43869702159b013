//! Checks that a history of concurrent requests is strictly serializable: some serial order of the requests must respect real time and
//! explain all replies. Also checks that the server's final data are the result of a prefix of that order.
//!
//! The search uses the algorithm of Wing and Gong. Each step applies an operation whose predecessors have been applied and whose reply the
//! model allows. If there is no such operation, the search backtracks. As in Lowe's variant, each state is visited only once.

use crate::dump::{differences, differing_keys};
use crate::model::{Data, Model, is_read_only};
use crate::resp::{Reply, Request};
use machine::{Rng, Seed};
use std::collections::BTreeMap;

/// A set of operations, with one bit for each.
pub(crate) type Operations = u128;
pub(crate) const OPERATIONS_MAX: usize = Operations::BITS as usize;
/// An early choice between concurrent writes may show only in the final data, and the search then tries all later choices in vain. So after
/// this many states it starts again, with other preferences and a quarter more states.
const FIRST_ATTEMPT_STATES: usize = 1000;
/// These attempts have about 270,000 states in all.
const ATTEMPTS_MAX: usize = 19;
/// If an order explains the replies but not the final data, the search then tries this many small changes of the preferences. After that
/// it gives up, and the check fails with an undecided history. A pass always means that an order was found.
const CHANGES_MAX: usize = 300;

#[derive(Debug)]
pub(crate) enum Action {
    /// A request of the connection with this number.
    Request(usize, Request),
    /// The wall clock jumps to this time.
    AdvanceTo(i64),
}

#[derive(Debug)]
pub(crate) enum Ending {
    /// No reply has arrived. The request may be executed at any later time, or never.
    Unknown,
    Replied(Reply),
    /// The server refused the request, so it must have no effect.
    Refused,
    /// The log failed or the client disconnected. The request may have been executed before this ending was recorded, but it cannot be
    /// executed afterwards.
    InDoubt,
}

/// The operations whose effects the server's final data must reflect. Those in `if_data_changed` are required only if they changed the
/// data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Required {
    pub(crate) always: Operations,
    pub(crate) if_data_changed: Operations,
}

#[derive(Debug)]
struct Operation {
    action: Action,
    ending: Ending,
    predecessors: Operations,
    /// The number of operations that ended before this one.
    end_rank: u64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    operations: Vec<Operation>,
    ended: Operations,
    acknowledged: Operations,
}

impl History {
    pub(crate) fn len(&self) -> usize {
        self.operations.len()
    }

    /// The operations for which `end` has been called, usually because their reply has arrived.
    pub(crate) fn ended(&self) -> Operations {
        self.ended
    }

    /// The requests that have ended with `Ending::Replied`. Requests that got a disk error are not included.
    pub(crate) fn acknowledged(&self) -> Operations {
        self.acknowledged
    }

    /// Records an operation, and returns its index. The operation is ordered after all operations that have ended, and after those in
    /// `follows`.
    pub(crate) fn begin(&mut self, action: Action, follows: Operations) -> usize {
        assert!(self.len() < OPERATIONS_MAX);
        self.operations.push(Operation {
            action,
            ending: Ending::Unknown,
            predecessors: self.ended | follows,
            end_rank: u64::MAX,
        });
        self.len() - 1
    }

    pub(crate) fn end(&mut self, index: usize, ending: Ending) {
        if let (Action::Request(..), Ending::Replied(_)) = (&self.operations[index].action, &ending) {
            self.acknowledged |= 1 << index;
        }
        self.operations[index].ending = ending;
        self.operations[index].end_rank = self.ended.count_ones().into();
        self.ended |= 1 << index;
    }

    /// Checks that some serial order, starting from `initial`, explains all replies. Also checks that executing a prefix of that order
    /// produces `found`, which is the data that was read from the server at `now_ms`. The prefix must include the operations in `kept`.
    pub(crate) fn check(
        &self,
        initial: &Model,
        kept: Required,
        found: &Data,
        now_ms: i64,
    ) -> Result<(), String> {
        let mut random = Seed::new(1).stream("preferences");
        let mut search = Search {
            history: self,
            kept,
            found,
            now_ms,
            visited: BTreeMap::new(),
            states_left: 0,
            preferences: (0..self.len() as u64).collect(),
            closest: None,
        };
        let mut states = FIRST_ATTEMPT_STATES;
        for attempt in 0..ATTEMPTS_MAX {
            if search.attempt(initial, states) {
                return Ok(());
            }
            if search.states_left > 0 {
                return Err(search.describe_failure());
            }
            states += states / 4;
            // A request that was delayed for long has probably been executed just before its reply.
            let preference = |operation: &Operation| {
                if attempt == 0 { operation.end_rank } else { random.below(self.len() as u64) }
            };
            search.preferences = self.operations.iter().map(preference).collect();
        }
        if search.climb(initial, &mut random) { Ok(()) } else { Err(search.describe_failure()) }
    }
}

impl Operation {
    /// Returns the possible states of the model after this operation. If the model does not allow the reply that was received, returns the
    /// expected reply as the error.
    fn apply(&self, before: &Model) -> Result<Vec<Model>, Reply> {
        let mut model = before.clone();
        match (&self.action, &self.ending) {
            (Action::AdvanceTo(now_ms), _) => model.advance_to(*now_ms),
            (Action::Request(client, request), Ending::Refused) => model.refuse(*client, request),
            (Action::Request(client, request), Ending::Unknown) => {
                drop(model.execute(*client, request, false))
            }
            (Action::Request(client, request), Ending::InDoubt) => {
                let mut executed = before.clone();
                executed.execute(*client, request, false);
                model.refuse(*client, request);
                return Ok(vec![model, executed]);
            }
            (Action::Request(client, request), Ending::Replied(reply)) => {
                let expected = model.execute(*client, request, *reply == Reply::Nil);
                if !expected.allows(reply) {
                    return Err(expected);
                }
            }
        }
        Ok(vec![model])
    }

    fn is_read_only(&self) -> bool {
        matches!(&self.action, Action::Request(_, Request::Command(command)) if is_read_only(command))
    }
}

struct Search<'a> {
    history: &'a History,
    kept: Required,
    found: &'a Data,
    now_ms: i64,
    /// The models that the search has reached. The key has two parts: the set of applied operations, and whether some prefix of the order
    /// so far has produced the data in `found`.
    visited: BTreeMap<(Operations, bool), Vec<Model>>,
    states_left: usize,
    /// Among the operations that can be next, the one with the lowest of these numbers is tried first. An operation in doubt
    /// with an odd number is first assumed to have been executed.
    preferences: Vec<u64>,
    /// The fewest keys in which the result of a complete order differed from `found`, and the preferences that led to it.
    closest: Option<(usize, Vec<u64>)>,
}

impl<'a> Search<'a> {
    fn attempt(&mut self, initial: &Model, states: usize) -> bool {
        (self.visited, self.states_left) = (BTreeMap::new(), states);
        self.explore(0, initial.clone(), false)
    }

    /// Improves the closest order by hill climbing, which finds independent choices one at a time.
    fn climb(&mut self, initial: &Model, random: &mut Rng) -> bool {
        let count = self.history.len() as u64;
        for _ in 0..CHANGES_MAX {
            let Some((_, closest)) = &self.closest else { break };
            let change = |old: &u64| if random.below(8) == 0 { random.below(count) } else { *old };
            self.preferences = closest.iter().map(change).collect();
            if self.attempt(initial, FIRST_ATTEMPT_STATES) {
                return true;
            }
        }
        false
    }

    fn record_complete_order(&mut self, model: &Model) {
        let distance = differing_keys(&self.current_data(model), self.found).count();
        if self.closest.as_ref().is_none_or(|(closest, _)| distance <= *closest) {
            self.closest = Some((distance, self.preferences.clone()));
        }
    }

    fn explore(&mut self, applied: Operations, model: Model, has_matched: bool) -> bool {
        let has_matched =
            has_matched || (self.kept.always & !applied == 0 && self.current_data(&model) == *self.found);
        if has_matched && self.history.ended & !applied == 0 {
            return true;
        }
        if self.states_left == 0 {
            return false;
        }
        let models = self.visited.entry((applied, has_matched)).or_default();
        if models.contains(&model) {
            return false;
        }
        models.push(model.clone());
        self.states_left -= 1;
        if self.history.ended & !applied == 0 {
            self.record_complete_order(&model);
        }
        let mut candidates: Vec<_> = self.candidates(applied).collect();
        candidates.sort_by_key(|(index, operation)| {
            (!operation.is_read_only(), matches!(operation.ending, Ending::Unknown), self.preferences[*index])
        });
        for (index, operation) in candidates {
            let Ok(mut outcomes) = operation.apply(&model) else { continue };
            if self.preferences[index] % 2 == 1 {
                outcomes.reverse();
            }
            for next in outcomes {
                let needs_longer_prefix =
                    self.kept.if_data_changed & 1 << index != 0 && next.data != model.data;
                if self.explore(applied | 1 << index, next, has_matched && !needs_longer_prefix) {
                    return true;
                }
            }
            // A read changes nothing, so if its reply matches at this position, later positions need not be tried.
            if operation.is_read_only() {
                return false;
            }
        }
        false
    }

    fn candidates(&self, applied: Operations) -> impl Iterator<Item = (usize, &'a Operation)> + use<'a> {
        let operations = self.history.operations.iter().enumerate();
        operations.filter(move |(index, operation)| {
            applied & 1 << index == 0 && operation.predecessors & !applied == 0
        })
    }

    /// The model's data without the items that have expired by `now_ms`.
    fn current_data(&self, model: &Model) -> Data {
        let mut model = model.clone();
        model.advance_to(self.now_ms);
        model.data
    }

    /// Lists the history, and explains why the longest serial order cannot be continued.
    fn describe_failure(&self) -> String {
        let progress = |applied: Operations| (applied & self.history.ended).count_ones();
        let longest = self.visited.iter().max_by_key(|((applied, _), _)| progress(*applied));
        let (&(applied, _), models) = longest.expect("the initial state was visited");
        let mut lines = Vec::new();
        for (index, Operation { action, ending, predecessors, .. }) in
            self.history.operations.iter().enumerate()
        {
            let concurrent: Vec<usize> = (0..index).filter(|other| predecessors & 1 << other == 0).collect();
            let [action, ending] = [format!("{action:?}"), format!("{ending:?}")];
            lines.push(format!("{index} beside {concurrent:?}: {action:.400} -> {ending:.200}"));
        }
        if self.states_left == 0 {
            lines.push(format!("the search gave up after {ATTEMPTS_MAX} attempts"));
        }
        if self.history.ended & !applied == 0 {
            lines.push(
                "no prefix of a serial order results in the data; compared with the whole history:".into(),
            );
            lines.extend(differences(&self.current_data(&models[0]), self.found));
        } else {
            lines.push(
                "no serial order explains the replies; the longest one ends before these operations:".into(),
            );
            for (index, operation) in self.candidates(applied) {
                lines.extend(
                    operation.apply(&models[0]).err().map(|reply| format!("{index} should get {reply:?}")),
                );
            }
        }
        lines.join("\n")
    }
}
