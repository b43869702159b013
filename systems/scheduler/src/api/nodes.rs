//! The routes that add, remove and replace nodes. A request only records the intended change (a `Plan`) in the member list. The leader then
//! carries out the change.

use super::routes::{Answer, Call, TopicRoute};
use crate::members::{MemberList, NewNode, Plan, Refusal, key_check};
use crate::node::Node;
use crate::state_machine::{Operation, Reply};
use machine::{Instant, NodeId};
use serde_json::{Value, json};

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::post("/api/v1/nodes", add).unlimited(),
    TopicRoute::post("/api/v1/nodes/{node}/remove", remove).unlimited(),
    TopicRoute::post("/api/v1/nodes/{node}/replace", replace).unlimited(),
];

fn add(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let new = parse(&call.body)?;
    let mut list = node.next_member_list();
    let id = list.add(&new).map_err(refuse)?;
    match &new.key_check {
        Some(check) => check_join(node, id, check, call.now.at)?,
        None => list.set_plan(id, Plan::Stay),
    }
    if list.nodes.len() > 1 && list.joined().count() == 1 && node.could_found_again(&list) {
        let why = "the only node admits no other, because it would create a second cluster after the loss of its disk: restart it \
                   with --rejoin";
        return Err(Reply::error(409, why));
    }
    let reply = describe_new(id, &list, node, call.now.at);
    Ok(propose(list, reply))
}

/// Checks a new node's own request to join. That node's disk is still empty.
fn check_join(node: &Node, id: u16, check: &str, now: Instant) -> Result<(), Reply> {
    let key = node.config.cluster.key.as_ref();
    if check != key_check(key) {
        let file = node.config.cluster.key_file.as_deref().unwrap_or("the key file");
        let why = match key {
            Some(_) => format!("the node lacks the cluster's key: set --key-file to a copy of {file}"),
            None => "the cluster has no key: remove --key-file".to_owned(),
        };
        return Err(Reply::error(403, why));
    }
    // An existing member may have the same address. Both conflicts below can be temporary, so the reply has status 503, which makes the new
    // node retry.
    let conflict = match node.member_list().get(id) {
        Some(member) if member.plan == Plan::Leave => "is still being removed",
        Some(_) if node.is_reachable(NodeId(id), now) => "is still running",
        Some(_) | None => return Ok(()),
    };
    Err(Reply::error(503, format!("{} has the same address, and {conflict}", node.members.name(id))))
}

fn remove(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let mut list = node.next_member_list();
    let id = list.find(call.parameter("node")).map_err(refuse)?;
    let name = node.members.name(id);
    let is_voter = list.get(id).is_some_and(|member| member.has_joined && member.plan != Plan::Leave);
    if is_voter && let Some(risk) = list.removal_risk(id, |id| node.is_up(id, call.now.at)) {
        return Err(Reply::error(409, format!("{name} cannot be removed, because {risk}")));
    }
    list.set_plan(id, Plan::Leave);
    Ok(propose(list, json!({"leaving": name})))
}

fn replace(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let mut list = node.next_member_list();
    let old = list.find(call.parameter("node")).map_err(refuse)?;
    let id = list.replace(old, &parse(&call.body)?).map_err(refuse)?;
    let mut reply = describe_new(id, &list, node, call.now.at);
    reply["options"] = json!(options_of(old, node));
    reply["leaving"] = (id != old).then(|| node.members.name(old)).into();
    Ok(propose(list, reply))
}

/// Returns the options that give a new node the settings of this worker, including its host name.
fn options_of(worker: u16, node: &Node) -> Vec<String> {
    let Some(profile) = node.store().topics.workers.profile(worker) else { return Vec::new() };
    let labels = profile.labels.iter().filter(|(name, _)| *name != "node");
    let others = profile.details.as_ref().map_or_else(
        || vec![format!("--worker-timeout={}ms", profile.timeout.get().as_millis())],
        |details| details.options.clone(),
    );
    labels.map(|(name, value)| format!("--label={name}={value}")).chain(others).collect()
}

fn describe_new(id: u16, list: &MemberList, node: &Node, now: Instant) -> Value {
    json!({
        "id": list.get(id).map(|member| &member.name),
        "number": id,
        "running": node.is_reachable(NodeId(id), now),
        "key_file": node.config.cluster.key_file,
    })
}

fn parse(body: &[u8]) -> Result<NewNode, Reply> {
    serde_json::from_slice(body)
        .map_err(|why| Reply::error(400, format!("the body does not describe a node: {why}")))
}

fn refuse((status, why): Refusal) -> Reply {
    Reply::error(status, why)
}

fn propose(list: MemberList, mut reply: Value) -> Answer {
    reply["members"] = json!(list);
    Answer::Propose(vec![Operation::Members { list, reply }])
}
