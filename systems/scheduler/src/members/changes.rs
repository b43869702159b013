//! The changes that an operator can make to the member list, and the reasons for refusing them. Every change is
//! idempotent, because clients repeat requests whose response was lost.

use super::member::{NodeKind, port};
use super::{ListedNode, Location, MemberList, NodeAddress, Plan};
use serde::Deserialize;

/// The maximum number of members. Every member sends its heartbeats to all others.
const MEMBERS_MAX: usize = 64;

/// By default, a node's link port, on which it accepts connections from other nodes, is its HTTP port plus this offset.
pub const LINK_OFFSET: u16 = 10_000;

/// An HTTP status and a sentence for the operator.
pub(crate) type Refusal = (u16, String);

/// The body of a request that adds a node.
#[derive(Deserialize, Clone, Debug)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewNode {
    address: NodeAddress,
    link_port: Option<u16>,
    id: Option<u16>,
    #[serde(default)]
    log: bool,
    /// Present if the request comes from the new node itself, and not from an operator. See [`key_check`](super::key_check).
    pub(crate) key_check: Option<String>,
    /// The address at which the new node reached the cluster. It is set if the new node is on another machine. The host of this address
    /// replaces any wildcard address (such as `0.0.0.0`) in the member list.
    via: Option<NodeAddress>,
}

impl NewNode {
    fn link(&self) -> Result<NodeAddress, Refusal> {
        if !self.address.is_dialable() {
            return Err((400, "the address must be a HOST:PORT that the other nodes can reach".into()));
        }
        let http = port(&self.address.0);
        let link = self.link_port.or(http.checked_add(LINK_OFFSET)).filter(|link| ![0, http].contains(link));
        let link = link.ok_or((400, "the node needs a link port that differs from its HTTP port".into()))?;
        Ok(self.address.with_port(link))
    }
}

impl MemberList {
    /// Returns the ID of the node with this name, number or address. A name or number may belong to a removed node.
    pub(crate) fn find(&self, text: &str) -> Result<u16, Refusal> {
        let listed = self.nodes.iter().find(|node| {
            *node.name == *text || node.id.to_string() == text || node.location.http.0.to_string() == text
        });
        let number = text.trim_start_matches("node-").trim_start_matches("log-").parse().ok();
        let has_existed =
            |id: &u16| self.founders.contains(id) || (self.founders.last() < Some(id) && *id <= self.last_id);
        let removed = number.filter(|id| has_existed(id) && self.get(*id).is_none());
        let unknown = || (404, format!("there is no node {text:?}; `scheduler nodes` lists the nodes"));
        listed.map(|node| node.id).or(removed).ok_or_else(unknown)
    }

    /// Adds a node, and returns its ID. If the node is already a member, with the same address, returns its existing ID.
    pub(crate) fn add(&mut self, new: &NewNode) -> Result<u16, Refusal> {
        let link = new.link()?;
        if let Some(via) = new.via.as_ref().filter(|via| via.is_dialable()) {
            self.nodes.iter_mut().for_each(|node| node.location = node.location.or_host_of(via));
        }
        let is_in_use = |node: &&ListedNode| node.location.uses(&new.address) || node.location.uses(&link);
        if let Some(node) = self.nodes.iter().find(is_in_use) {
            return same_member(node, new);
        }
        if self.nodes.len() >= MEMBERS_MAX {
            return Err((409, format!("a cluster has at most {MEMBERS_MAX} nodes: remove one first")));
        }
        let id = new.id.unwrap_or(self.last_id.saturating_add(1));
        if id <= self.last_id || id == u16::MAX {
            return Err((
                409,
                format!(
                    "IDs are never reused, so a new node needs an ID above {} and below 65535",
                    self.last_id
                ),
            ));
        }
        self.last_id = id;
        self.nodes.push(ListedNode {
            id,
            name: if new.log { NodeKind::Log } else { NodeKind::Server }.node_name(id).into(),
            is_log: new.log,
            location: Location { http: new.address.clone(), link: Some(link) },
            has_joined: false,
            plan: Plan::Stay,
        });
        Ok(id)
    }

    pub(crate) fn set_plan(&mut self, id: u16, plan: Plan) {
        for node in &mut self.nodes {
            if node.id == id {
                node.plan = plan;
            } else if plan == Plan::Leave && node.plan == Plan::ReplaceWith(id) {
                node.plan = Plan::Stay;
            }
        }
    }

    /// Adds a node of the same kind as the member `old`. The old member leaves once the new node has joined. Returns
    /// the new ID.
    pub(crate) fn replace(&mut self, old: u16, new: &NewNode) -> Result<u16, Refusal> {
        let member = self
            .get(old)
            .ok_or((409, "the node has already been removed: use `scheduler nodes add`".into()))?;
        let (log, plan) = (member.is_log, member.plan);
        let id = self.add(&NewNode { log, ..new.clone() })?;
        if id != old && plan != Plan::Leave {
            self.set_plan(old, Plan::ReplaceWith(id));
        }
        self.set_plan(id, Plan::Stay);
        Ok(id)
    }

    /// Checks whether the cluster can work without the member `id` and the members that are already leaving. If it
    /// cannot, returns the reason. `is_up` returns whether a member is a reachable voter.
    pub(crate) fn removal_risk(&self, id: u16, is_up: impl Fn(u16) -> bool) -> Option<String> {
        let others = self.nodes.iter().filter(|node| node.id != id && node.plan != Plan::Leave);
        let voters = others.filter(|node| node.has_joined || is_up(node.id));
        let (up, down): (Vec<&ListedNode>, Vec<&ListedNode>) = voters.partition(|node| is_up(node.id));
        if !down.is_empty() && up.len() <= down.len() {
            let names: Vec<&str> = down.iter().map(|node| &*node.name).collect();
            return Some(format!(
                "only {} of the {} remaining nodes would be alive, which is not a majority: first restart or remove {}",
                up.len(),
                up.len() + down.len(),
                names.join(", ")
            ));
        }
        up.iter()
            .all(|node| node.is_log)
            .then(|| "no node that can run jobs would be left: first add a node".into())
    }
}

/// Handles a request to add `new` at an address that the member `node` already uses. Returns the member's ID if both
/// describe the same node, and a conflict otherwise.
fn same_member(node: &ListedNode, new: &NewNode) -> Result<u16, Refusal> {
    let http = &node.location.http.0;
    let link_port = node.location.link.as_ref().map(|link| port(&link.0));
    let is_same = port(http) == port(&new.address.0)
        && node.is_log == new.log
        && new.id.is_none_or(|id| id == node.id)
        && new.link_port.zip(link_port).is_none_or(|(new, listed)| new == listed);
    is_same.then_some(node.id).ok_or_else(|| {
        let link = link_port.map(|port| format!(" and the link port {port}")).unwrap_or_default();
        (
            409,
            format!(
                "{} has the address {http}{link}: use other ports, or the ID, kind and ports of that node",
                node.name
            ),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn add(list: &mut MemberList, body: Value) -> Result<u16, u16> {
        list.add(&serde_json::from_value(body).unwrap()).map_err(|(status, _)| status)
    }

    /// Returns a list of `count` voters, of which the third is a `NodeKind::Log`.
    fn voters(count: u16) -> MemberList {
        let mut list = MemberList::default();
        for id in 1..=count {
            assert_eq!(add(&mut list, json!({"address": format!("host{id}:3002"), "log": id == 3})), Ok(id));
        }
        list.nodes.iter_mut().for_each(|node| node.has_joined = true);
        list
    }

    #[test]
    fn adding_is_idempotent_and_refuses_conflicts() {
        let mut list = voters(3);
        assert_eq!(add(&mut list, json!({"address": "host2:3002"})), Ok(2));
        for address in ["", "host", "host:0", "0.0.0.0:3002", "a b:1", "unix:/x", "host:60000"] {
            assert_eq!(add(&mut list, json!({"address": address})), Err(400), "{address}");
        }
        assert_eq!(add(&mut list, json!({"address": "host2:13002"})), Err(409));
        assert_eq!(add(&mut list, json!({"address": "host3:3002"})), Err(409));
        assert_eq!(list, voters(3));
        list.nodes.pop();
        assert_eq!(add(&mut list, json!({"address": "[::1]:3002", "id": 3})), Err(409));
        assert_eq!(add(&mut list, json!({"address": "[::1]:3002"})), Ok(4));
    }

    #[test]
    fn removal_must_leave_a_majority_and_a_worker() {
        let is_safe = |list: &MemberList, id, down: u16| list.removal_risk(id, |id| id != down).is_none();
        let mut list = voters(3);
        assert!(is_safe(&list, 1, 0) && is_safe(&list, 1, 1) && !is_safe(&list, 1, 2));
        list.set_plan(2, Plan::Leave);
        assert!(!is_safe(&list, 1, 0) && is_safe(&list, 3, 0));
        assert!(!is_safe(&voters(1), 1, 0));
    }

    #[test]
    fn second_change_of_the_same_version_is_rejected() {
        let mut stored = MemberList::default();
        let [first, second] = [1, 2].map(|count| MemberList { version: 1, ..voters(count) });
        assert!(stored.apply(&first) && !stored.apply(&second) && stored.apply(&first));
    }
}
