//! Serves the operator's requests to change the shard map. Only one shard, the coordinator, may change the map, and its leader handles the
//! requests one at a time. A request that changes the map is answered once the new map is committed.

use super::planning::Draft;
use super::protocol::LeaderMessage;
use crate::message::{DhtContext, Message, QueryResult};
use crate::replication::Replica;
use crate::shard_map::ShardMap;
use crate::shard_map::plan::Plan;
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

/// The next stage of a request, or its error reply.
type Step = Result<Stage, String>;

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

    /// Returns a new number for a `CountKeys` or `CountBytes` message.
    pub(super) fn next_count(&mut self) -> u64 {
        self.last_count += 1;
        self.last_count
    }

    fn finish(&mut self, result: QueryResult, cx: &mut impl DhtContext) {
        self.stage = Stage::Waiting;
        if let Some(Request { asker: (core, id), .. }) = self.queue.pop_front() {
            cx.send_to_core(core, Message::QueryDone { id, result, stamp: None });
        }
    }
}

impl Replica {
    /// Queues a request. Its answer is sent to `core` as the result of the query `id`.
    pub(crate) fn on_shard_request(
        &mut self,
        core: CoreId,
        id: u64,
        body: ShardRequest,
        cx: &mut impl DhtContext,
    ) {
        let error = if !self.is_coordinating() {
            NOT_COORDINATING
        } else if self.shards.requests.queue.len() >= REQUESTS_MAX {
            "TRYAGAIN too many requests are waiting for the coordinator"
        } else {
            let deadline = self.shards.ticks + PATIENCE_TICKS;
            self.shards.requests.queue.push_back(Request { asker: (core, id), body, deadline });
            return self.wake_shards();
        };
        cx.send_to_core(
            core,
            Message::QueryDone { id, result: QueryResult::Error(error.to_owned()), stamp: None },
        );
    }

    /// Answers a [`Count`](super::ShardEvent::Count).
    pub(crate) fn report_count(&mut self, number: u64, count: u64, cx: &mut impl DhtContext) {
        if let Some(map) = &self.shards.map {
            self.send_to_leader(map.coordinator, LeaderMessage::Count { number, count }, cx);
        }
    }

    /// Answers all requests with an error. If this node has lost the leadership, a change that it has proposed may still be committed, so
    /// the error may be wrong. No client is misled, because the waiting clients were disconnected when the leadership was lost.
    pub(super) fn refuse_requests(&mut self, cx: &mut impl DhtContext) {
        while !self.shards.requests.queue.is_empty() {
            self.shards.requests.finish(QueryResult::Error(NOT_COORDINATING.to_owned()), cx);
        }
    }

    pub(super) fn serve_requests(&mut self, cx: &mut impl DhtContext) {
        if !self.is_coordinating() {
            return self.refuse_requests(cx);
        }
        while let Some(request) = self.shards.requests.queue.front() {
            let is_late = self.shards.ticks >= request.deadline;
            let body = request.body.clone();
            let map = self.changeable_map();
            let step = match (core::mem::take(&mut self.shards.requests.stage), map, &body) {
                (Stage::Committing { epoch, reply }, ..)
                    if self.shards.map.as_ref().is_some_and(|map| map.epoch >= epoch) =>
                {
                    self.shards.requests.finish(QueryResult::Text(reply.to_string()), cx);
                    continue;
                }
                (Stage::Waiting, Some(map), _) => self.begin_request(&body, &map, cx),
                (Stage::Counting(draft), Some(map), ShardRequest::Start(start)) if draft.is_complete() => {
                    self.carry_out(draft.finish(), start, &map, cx)
                }
                (Stage::Waiting | Stage::Counting(_), ..) if is_late => {
                    Err("TRYAGAIN a shard has not answered the coordinator in time".to_owned())
                }
                (stage, ..) => {
                    self.shards.requests.stage = stage;
                    return;
                }
            };
            match step {
                Ok(stage) => self.shards.requests.stage = stage,
                Err(error) => self.shards.requests.finish(QueryResult::Error(error), cx),
            }
        }
    }

    fn begin_request(&mut self, request: &ShardRequest, old: &ShardMap, cx: &mut impl DhtContext) -> Step {
        // The operator may remove a lost shard without slots, for which a recovered coordinator would otherwise wait forever.
        if self.is_recovering(old) && !matches!(request, ShardRequest::Remove(_)) {
            self.end_recovery(old)?;
            return Err("TRYAGAIN the coordinator is completing its recovery".to_owned());
        }
        let mut map = old.clone();
        let reply = match request {
            ShardRequest::Start(start) if old.operation.is_none() => {
                return self.plan(start, old, cx).map(Stage::Counting);
            }
            ShardRequest::Start(start) => attach(start, &mut map)?.json(old),
            ShardRequest::Cancel => json!({ "id": map.cancel_operation() }),
            ShardRequest::Remove(name) => {
                map.remove(name).map_err(|why| format!("ERR {why}"))?;
                if self.is_recovering(old) {
                    map = self.end_recovery_without(name, map)?;
                }
                json!({ "epoch": map.epoch + 1 })
            }
        };
        self.commit(old, map, reply, cx)
    }

    fn commit(&mut self, old: &ShardMap, new: ShardMap, reply: Value, cx: &impl DhtContext) -> Step {
        let has_changed = new != *old;
        if has_changed && !self.propose_change(new, cx) {
            return Err(NOT_COORDINATING.to_owned());
        }
        Ok(Stage::Committing { epoch: old.epoch + u64::from(has_changed), reply })
    }

    fn carry_out(&mut self, mut plan: Plan, start: &Start, old: &ShardMap, cx: &impl DhtContext) -> Step {
        let mut map = old.clone();
        if !start.is_dry_run && (!plan.moves.is_empty() || start.goal.drained().is_some()) {
            let consequences = plan.consequences();
            if !consequences.is_empty() && !start.is_confirmed {
                return Err(format!("ERR {}: add CONFIRM to accept this", consequences.join("; ")));
            }
            plan.id = Some(map.begin_operation(start.goal.clone(), plan.rate, plan.moves.clone()));
        }
        self.commit(old, map, plan.json(old), cx)
    }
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
