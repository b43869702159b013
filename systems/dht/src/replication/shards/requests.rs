//! Serves the operator's requests to change the shard map. Only one shard, the coordinator, may change the map, and its leader handles the
//! requests one at a time. A request that changes the map is answered once the new map is committed.

use super::planning::Draft;
use super::protocol::LeaderMessage;
use super::{Coordination, Leaders};
use crate::message::{DhtContext, Message, QueryResult};
use crate::replication::Raft;
use crate::shard_map::ShardMap;
use crate::shard_map::plan::Plan;
use dht_data::sharding::ShardId;
use dht_data::sharding::request::{Goal, ShardRequest, Start};
use machine::CoreId;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The maximum number of waiting requests. Further requests get TRYAGAIN.
const REQUESTS_MAX: usize = 64;
/// A request gets TRYAGAIN if its change could not be proposed within this many ticks (of 100 ms).
const PATIENCE_TICKS: u64 = 30;
const NOT_COORDINATING: &str = "TRYAGAIN the leader of the coordinator has changed";

#[derive(Debug, Default)]
pub(super) struct Requests {
    queue: VecDeque<Request>,
    /// The stage of the first request.
    stage: Stage,
    /// The sequence number of the last `CountKeys` or `CountBytes` message.
    last_count: u64,
}

#[derive(Debug)]
struct Request {
    /// The client's core, and the ID that this core has given to the query.
    asker: (CoreId, u64),
    body: ShardRequest,
    deadline: u64,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Waiting,
    /// The shards are counting the keys and bytes that would move.
    Counting(Draft),
    /// The reply is sent once the map's version number has reached `epoch`.
    Committing { epoch: u64, reply: Value },
}

/// The next step of a request.
#[allow(clippy::large_enum_variant, reason = "a step is only returned, and never stored")]
enum Step {
    Count(Draft),
    /// Replace the current map with this one, unless they are equal, and then send the reply.
    Commit(ShardMap, Value),
}

impl Requests {
    /// Whether a plan that was made from the current map is still waiting for counts. The map must not change during that time.
    pub(super) fn is_planning(&self) -> bool {
        matches!(self.stage, Stage::Counting(_))
    }

    pub(super) fn on_count(&mut self, number: u64, count: u64) {
        if let Stage::Counting(draft) = &mut self.stage {
            draft.on_count(number, count);
        }
    }

    /// Returns the messages with which a new plan asks for counts.
    pub(super) fn take_questions(&mut self) -> Vec<(ShardId, LeaderMessage)> {
        let Stage::Counting(draft) = &mut self.stage else { return Vec::new() };
        core::mem::take(&mut draft.questions)
    }

    fn finish(&mut self, result: QueryResult, cx: &mut impl DhtContext) {
        self.stage = Stage::Waiting;
        if let Some(Request { asker: (core, id), .. }) = self.queue.pop_front() {
            cx.send_to_core(core, Message::QueryDone { id, result, stamp: None });
        }
    }

    /// Queues a request, or refuses it and returns false.
    pub(super) fn push(
        &mut self,
        (core, id): (CoreId, u64),
        body: ShardRequest,
        is_coordinating: bool,
        now: u64,
        cx: &mut impl DhtContext,
    ) -> bool {
        let error = if !is_coordinating {
            NOT_COORDINATING
        } else if self.queue.len() >= REQUESTS_MAX {
            "TRYAGAIN too many requests are waiting for the coordinator"
        } else {
            let deadline = now + PATIENCE_TICKS;
            self.queue.push_back(Request { asker: (core, id), body, deadline });
            return true;
        };
        let result = QueryResult::Error(error.to_owned());
        cx.send_to_core(core, Message::QueryDone { id, result, stamp: None });
        false
    }

    /// Answers all requests with an error. If this node has lost the leadership, a change that it has proposed may still be committed, so
    /// the error may be wrong. No client is misled, because the waiting clients were disconnected when the leadership was lost.
    pub(super) fn refuse_all(&mut self, cx: &mut impl DhtContext) {
        while !self.queue.is_empty() {
            self.finish(QueryResult::Error(NOT_COORDINATING.to_owned()), cx);
        }
    }

    /// Takes the first request to its next stage. Returns false if there is no request, or if it must wait.
    pub(super) fn advance(
        &mut self,
        coordination: &mut Coordination,
        leaders: &Leaders<'_>,
        raft: &mut Raft,
        cx: &mut impl DhtContext,
    ) -> bool {
        let Some(request) = self.queue.front() else { return false };
        let is_late = leaders.role.now() >= request.deadline;
        let body = request.body.clone();
        let maps = leaders.maps;
        let (step, old) = match (core::mem::take(&mut self.stage), maps.changeable(raft), &body) {
            (Stage::Committing { epoch, reply }, ..)
                if maps.newest().is_some_and(|map| map.epoch >= epoch) =>
            {
                self.finish(QueryResult::Text(reply.to_string()), cx);
                return true;
            }
            (Stage::Waiting, Some(map), _) => (self.begin(&body, &map, coordination, leaders, raft), map),
            (Stage::Counting(draft), Some(map), ShardRequest::Start(start)) if draft.is_complete() => {
                (carry_out(draft.finish(), start, &map), map)
            }
            (Stage::Waiting | Stage::Counting(_), ..) if is_late => {
                let error = "TRYAGAIN a shard has not answered the coordinator in time";
                self.finish(QueryResult::Error(error.to_owned()), cx);
                return true;
            }
            (stage, ..) => {
                self.stage = stage;
                return false;
            }
        };
        match step {
            Ok(Step::Count(draft)) => self.stage = Stage::Counting(draft),
            Ok(Step::Commit(new, reply)) => {
                let has_changed = new != *old;
                if has_changed && !coordination.propose(new, leaders, raft, cx) {
                    self.finish(QueryResult::Error(NOT_COORDINATING.to_owned()), cx);
                } else {
                    self.stage = Stage::Committing { epoch: old.epoch + u64::from(has_changed), reply };
                }
            }
            Err(error) => self.finish(QueryResult::Error(error), cx),
        }
        true
    }

    fn begin(
        &mut self,
        request: &ShardRequest,
        old: &ShardMap,
        coordination: &mut Coordination,
        leaders: &Leaders<'_>,
        raft: &Raft,
    ) -> Result<Step, String> {
        // The operator may remove a lost shard without slots, for which a recovered coordinator would otherwise wait forever.
        if leaders.maps.is_recovering(old) && !matches!(request, ShardRequest::Remove(_)) {
            coordination.end_recovery(old, leaders)?;
            return Err("TRYAGAIN the coordinator is completing its recovery".to_owned());
        }
        let mut map = old.clone();
        let reply = match request {
            ShardRequest::Start(start) if old.operation.is_none() => {
                return Draft::new(start, old, leaders, raft, &mut self.last_count).map(Step::Count);
            }
            ShardRequest::Start(start) => attach(start, &mut map)?.json(old),
            ShardRequest::Cancel => json!({ "id": map.cancel_operation() }),
            ShardRequest::Remove(name) => {
                map.remove(name).map_err(|why| format!("ERR {why}"))?;
                if leaders.maps.is_recovering(old) {
                    map = coordination.end_recovery_without(name, map, leaders)?;
                }
                json!({ "epoch": map.epoch + 1 })
            }
        };
        Ok(Step::Commit(map, reply))
    }
}

fn carry_out(mut plan: Plan, start: &Start, old: &ShardMap) -> Result<Step, String> {
    let mut map = old.clone();
    if !start.is_dry_run && (!plan.moves.is_empty() || start.goal.drained().is_some()) {
        let consequences = plan.consequences();
        if !consequences.is_empty() && !start.is_confirmed {
            return Err(format!("ERR {}: add CONFIRM to accept this", consequences.join("; ")));
        }
        plan.id = Some(map.begin_operation(start.goal.clone(), plan.rate, plan.moves.clone()));
    }
    Ok(Step::Commit(map, plan.json(old)))
}

/// Handles a request that arrives while an operation (a rebalance, or the drain of a shard) is moving slots. If the operation has the
/// requested goal, returns the operation's remaining moves, and applies the requested rate unless the request is a dry run. Otherwise
/// returns an error.
fn attach(start: &Start, map: &mut ShardMap) -> Result<Plan, String> {
    let operation = map.operation.as_mut().expect("an operation is running");
    if operation.is_cancelled {
        return Err("TRYAGAIN a cancelled operation has not stopped yet".to_owned());
    }
    if operation.goal != start.goal
        && !(operation.goal.drained().is_none() && start.goal == Goal::Rebalance(Vec::new()))
    {
        let running = operation
            .goal
            .drained()
            .map_or("a rebalance".to_owned(), |name| format!("the drain of shard {name}"));
        return Err(format!("ERR {running} is running: wait for it, or cancel it"));
    }
    let rate = start.rate.unwrap_or(operation.rate);
    if !start.is_dry_run {
        operation.rate = rate;
    }
    Ok(Plan {
        id: Some(operation.id),
        was_running: true,
        rate,
        moves: operation.moves.clone(),
        ..Plan::default()
    })
}
