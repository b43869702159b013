//! Serves the operator's requests to change the shard map. Only one shard, the coordinator, may change the map, and its leader handles the
//! requests one at a time. A request that changes the map is answered once the new map is committed.

use super::protocol::{Identity, LeaderMessage};
use crate::message::{DhtContext, Message, QueryResult};
use crate::replication::Replica;
use crate::shard_map::plan::{DEFAULT_RATE, Plan};
use crate::shard_map::request::{Goal, ShardRequest, Start};
use crate::shard_map::{ShardId, ShardMap};
use machine::CoreId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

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
    /// The sequence number of the last `CountKeys` message that was sent.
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
    /// The source shard of each planned move is counting the keys that would move. `missing` maps the number of each unanswered `CountKeys`
    /// message to the index of its move in the plan.
    Counting { plan: Plan, missing: BTreeMap<u64, usize> },
    /// The reply is sent once the map's version number has reached `epoch`.
    Committing { epoch: u64, reply: Value },
}

/// The next stage of a request, or its error reply.
type Step = Result<Stage, String>;

impl Requests {
    /// Whether a plan that was made from the current map is still waiting for key counts. The map must not change during that time.
    pub(super) fn is_planning(&self) -> bool {
        matches!(self.stage, Stage::Counting { .. })
    }

    pub(super) fn on_key_count(&mut self, number: u64, keys: u64) {
        if let Stage::Counting { plan, missing } = &mut self.stage
            && let Some(index) = missing.remove(&number)
        {
            plan.moves[index].keys = keys;
        }
    }

    fn finish(&mut self, result: QueryResult, cx: &mut impl DhtContext) {
        self.stage = Stage::Waiting;
        if let Some(Request { asker: (core, id), .. }) = self.queue.pop_front() {
            cx.send_to_core(core, Message::QueryDone { id, result });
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
        cx.send_to_core(core, Message::QueryDone { id, result: QueryResult::Error(error.to_owned()) });
    }

    /// Answers a [`CountKeys`](super::ShardEvent::CountKeys).
    pub(crate) fn report_key_count(&mut self, number: u64, keys: u64, cx: &mut impl DhtContext) {
        if let Some(map) = &self.shards.map {
            self.send_to_leader(map.coordinator, LeaderMessage::KeyCount { number, keys }, cx);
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
                (Stage::Counting { plan, missing }, Some(map), ShardRequest::Start(start))
                    if missing.is_empty() =>
                {
                    self.carry_out(plan, start, &map, cx)
                }
                (Stage::Waiting | Stage::Counting { .. }, ..) if is_late => {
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
        if self.is_recovering(old) {
            return Err(
                "TRYAGAIN the coordinator was recovered, and must first reach all shards that own slots"
                    .to_owned(),
            );
        }
        let mut map = old.clone();
        let reply = match request {
            ShardRequest::Start(start) if old.operation.is_none() => return self.plan(start, old, cx),
            ShardRequest::Start(start) => attach(start, &mut map)?.json(old),
            ShardRequest::Cancel => json!({ "id": map.cancel_operation() }),
            ShardRequest::Remove(name) => {
                map.remove(name).map_err(|why| format!("ERR {why}"))?;
                json!({ "epoch": old.epoch + 1 })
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

    fn plan(&mut self, start: &Start, map: &ShardMap, cx: &mut impl DhtContext) -> Step {
        let moves = map.moves_for(&start.goal).map_err(|why| format!("ERR {why}"))?;
        let mut warnings = BTreeSet::new();
        for order in &moves {
            warnings.extend(check_move(
                &self.leader_identity(order.source, map)?,
                &self.leader_identity(order.target, map)?,
            )?);
        }
        let mut missing = BTreeMap::new();
        for (index, order) in moves.iter().enumerate() {
            self.shards.requests.last_count += 1;
            let number = self.shards.requests.last_count;
            missing.insert(number, index);
            self.send_to_leader(
                order.source,
                LeaderMessage::CountKeys { number, slots: order.slots.clone() },
                cx,
            );
        }
        let plan = Plan {
            needs_confirmation: !moves.is_empty() && !map.is_partitioned(),
            rate: start.rate.unwrap_or(DEFAULT_RATE),
            warnings: warnings.into_iter().collect(),
            moves,
            ..Plan::default()
        };
        Ok(Stage::Counting { plan, missing })
    }

    fn leader_identity(&self, shard: ShardId, map: &ShardMap) -> Result<Identity, String> {
        let mesh = &self.shards.mesh;
        let identity = match mesh.leaders.get(&shard) {
            Some(conn) => mesh.links[conn].identity(map).cloned(),
            None => self.identity().filter(|own| own.shard == shard),
        };
        identity.ok_or_else(|| format!("TRYAGAIN shard {} has no reachable leader", map.name_of(shard)))
    }

    fn carry_out(&mut self, mut plan: Plan, start: &Start, old: &ShardMap, cx: &impl DhtContext) -> Step {
        let mut map = old.clone();
        if !start.is_dry_run && (!plan.moves.is_empty() || start.goal.drained().is_some()) {
            if plan.needs_confirmation && !start.is_confirmed {
                return Err("ERR commands on keys of different slots will fail with CROSSSLOT: add CONFIRM to accept this".to_owned());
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

/// Checks a move of slots, given the identities of the leaders of its source and target shards. Returns the warnings for the operator, or
/// an error if the two shards have different numbers of databases, because the target might then be unable to serve some keys.
fn check_move(source: &Identity, target: &Identity) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    if target.state.tolerated_failures() == 0 {
        warnings.push(format!(
            "shard {} cannot survive the failure of a node: it needs three reachable voters",
            target.name
        ));
    }
    for (option, ours) in &source.options {
        if let Some((_, theirs)) =
            target.options.iter().find(|(other, theirs)| other == option && theirs != ours)
        {
            let difference = format!(
                "{option} is {theirs:?} in shard {}, but {ours:?} in shard {}",
                target.name, source.name
            );
            if option == "databases" {
                return Err(format!("ERR {difference}: give all nodes the same value"));
            }
            warnings.push(difference);
        }
    }
    Ok(warnings)
}
