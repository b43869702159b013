//! Parses the reply to `REPLICATION STATUS`, derives the health of the cluster from it, and formats the result for the operator.

use super::failed;
use reactor::ExitError;
use serde::{Deserialize, Serialize};
use std::fmt::Write as _;

/// The number of log entries by which a member may lag and still count as up to date. Under load, some entries are always in flight.
const LAG_MAX: u64 = 1000;

pub(super) const COLUMNS: [&str; 5] = ["NODE", "ADDRESS", "ROLE", "STATE", "LAG"];

#[derive(Deserialize, Serialize)]
pub(super) struct Status {
    pub(super) cluster: String,
    /// The number of the node that reported this status, or 0 if that node has not joined a cluster yet.
    pub(super) node: u16,
    pub(super) leader: Option<u16>,
    term: u64,
    committed: u64,
    pub(super) members: Vec<Member>,
    /// The fields that only `--json` shows.
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Member {
    pub(super) node: u16,
    address: String,
    tls_address: Option<String>,
    role: String,
    pub(super) reachable: bool,
    disk_full: bool,
    disk_hung: bool,
    slow_disk_ms: Option<u64>,
    clock_error_seconds: Option<i64>,
    syncing: bool,
    diverged: bool,
    /// The members to which this member has no link.
    unlinked: Vec<u16>,
    data_differs: bool,
    different_options: Vec<String>,
    index: u64,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

impl Member {
    /// Returns the address for a TLS connection or a plain connection.
    pub(super) fn address_for(&self, is_tls: bool) -> String {
        self.tls_address.as_ref().filter(|_| is_tls).unwrap_or(&self.address).clone()
    }

    fn is_voter(&self) -> bool {
        matches!(&*self.role, "leader" | "follower")
    }

    fn can_store(&self) -> bool {
        self.reachable && !self.disk_full && !self.disk_hung
    }

    fn is_linked_to(&self, other: &Self) -> bool {
        !self.unlinked.contains(&other.node) && !other.unlinked.contains(&self.node)
    }
}

impl Status {
    pub(super) fn is_from_leader(&self) -> bool {
        self.leader == Some(self.node)
    }

    pub(super) fn has_leader(&self) -> bool {
        self.leader.is_some()
    }

    pub(super) fn require_leader(&self) -> Result<u16, ExitError> {
        let sentence = match self.node {
            0 => "the node has not joined a cluster yet: see its log",
            _ => {
                "the cluster has no leader: start a majority of its voters, or see `dht cluster recover --help` if they are lost for good"
            }
        };
        self.leader.ok_or_else(|| failed(sentence.to_owned()))
    }

    pub(super) fn member(&self, node: u16) -> Option<&Member> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Looks up a member by `name`, which is a node number or an address, and returns the member's node number.
    pub(super) fn find(&self, name: &str) -> Result<u16, ExitError> {
        // A member that is leaving may have the same address as its replacement. The replacement comes later in the list, so search
        // from the end.
        let found = self.members.iter().rfind(|member| {
            member.address == name
                || member.tls_address.as_deref() == Some(name)
                || name.parse() == Ok(member.node)
        });
        found.map(|member| member.node).ok_or_else(|| {
            let all: Vec<_> = self.members.iter().map(|member| self.name(member.node)).collect();
            failed(format!("the cluster has no node {name}; its members are: {}", all.join(", ")))
        })
    }

    pub(super) fn name(&self, node: u16) -> String {
        self.member(node)
            .map_or_else(|| "the node".to_owned(), |member| format!("node {node} at {}", member.address))
    }

    fn lag(&self, member: &Member) -> u64 {
        self.committed.saturating_sub(member.index)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_voter())
    }

    /// Returns how many more voter failures the cluster is certain to survive, or `None` if the cluster cannot accept writes now. Only
    /// voters that have the data, store writes and are all linked to each other can be relied on.
    pub(super) fn tolerated_failures(&self) -> Option<usize> {
        let majority = self.voters().count() / 2 + 1;
        let is_serving = self.member(self.leader?).is_some_and(|leader| !leader.syncing && !leader.disk_hung)
            && self.voters().filter(|voter| voter.can_store()).count() >= majority;
        let working: Vec<_> = self.voters().filter(|voter| voter.can_store() && !voter.syncing).collect();
        is_serving.then(|| largest_linked_group(&working).saturating_sub(majority))
    }

    /// Returns the pairs of reachable members that have no link to each other.
    fn missing_links(&self) -> impl Iterator<Item = (u16, u16)> {
        let reachable = || self.members.iter().filter(|member| member.reachable);
        reachable().flat_map(move |one| {
            let others = reachable().filter(move |other| one.node < other.node && !one.is_linked_to(other));
            others.map(move |other| (one.node, other.node))
        })
    }

    /// Whether the cluster could survive the failure of a node, and all members are up to date and linked to each other.
    pub(super) fn is_healthy(&self) -> bool {
        let is_settled = |member: &Member| {
            member.can_store()
                && !member.syncing
                && !member.data_differs
                && member.role != "leaving"
                && member.index > 0
                && self.lag(member) <= LAG_MAX
        };
        self.tolerated_failures() > Some(0)
            && self.members.iter().all(is_settled)
            && self.missing_links().next().is_none()
    }

    pub(super) fn summary(&self) -> String {
        match self.tolerated_failures() {
            None if self.has_leader() => {
                "The cluster cannot accept writes, because no majority can store them.".to_owned()
            }
            None => "The cluster has no leader, and refuses commands.".to_owned(),
            Some(0) if self.members.len() < 3 => {
                "The cluster is serving, but needs three nodes to survive a failure.".to_owned()
            }
            Some(0) => "The cluster is serving, but cannot survive a failure now.".to_owned(),
            Some(count) if count < (self.voters().count() - 1) / 2 => {
                format!(
                    "The cluster is serving with fewer voters or links than it should have; further failures that it survives: {count}."
                )
            }
            Some(1) => "The cluster is serving, and survives the failure of any one node.".to_owned(),
            Some(count) => format!("The cluster is serving, and survives the failure of any {count} nodes."),
        }
    }

    /// Formats the status as a table. If the operator has selected a shard, `shard` is its name, which appears in the title.
    pub(super) fn table(&self, shard: Option<&str>) -> String {
        if self.members.is_empty() {
            return "The node has no cluster.".to_owned();
        }
        let width = self.members.iter().map(|member| member.address.len()).fold("ADDRESS".len(), usize::max);
        let title = shard.map_or_else(|| format!("Cluster {}", self.cluster), |name| format!("Shard {name}"));
        let mut text = format!("{title}, term {}, as seen by {}\n", self.term, self.name(self.node));
        for [node, address, role, state, lag] in [COLUMNS.map(str::to_owned)].into_iter().chain(self.rows()) {
            let _ = writeln!(text, "{node:<4}  {address:<width$}  {role:<8}  {state:<11}  {lag}");
        }
        for warning in self.warnings() {
            let _ = writeln!(text, "Warning: {warning}.");
        }
        text + &self.summary()
    }

    /// Returns the [`COLUMNS`] of each member.
    pub(super) fn rows(&self) -> Vec<[String; 5]> {
        let row = |member: &Member| {
            let state = match member {
                Member { diverged: true, .. } => "DIVERGED",
                Member { reachable: false, .. } => "unreachable",
                Member { data_differs: true, .. } => "DIFFERS",
                Member { disk_full: true, .. } => "disk full",
                Member { disk_hung: true, .. } => "disk hangs",
                Member { index: 0, .. } | Member { syncing: true, .. } => "syncing",
                Member { slow_disk_ms: Some(_), .. } => "disk slow",
                Member { clock_error_seconds: Some(_), .. } => "clock off",
                Member { .. } => "up",
            };
            let lag = if member.reachable { self.lag(member).to_string() } else { "-".to_owned() };
            [member.node.to_string(), member.address.clone(), member.role.clone(), state.to_owned(), lag]
        };
        self.members.iter().map(row).collect()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let differing = self.members.iter().filter(|member| !member.different_options.is_empty());
        let options = differing
            .map(|member| format!("on node {}, {}", member.node, member.different_options.join(", ")));
        let links = self
            .missing_links()
            .map(|(one, other)| format!("nodes {one} and {other} have no link to each other"));
        let diverged = self.members.iter().filter(|member| member.diverged).map(|member| {
            format!(
                "the logs of nodes {} and {} have diverged, and each may hold the last copy of some writes: see \"Restored disks\" in the manual",
                self.node, member.node
            )
        });
        let disks = self.members.iter().filter_map(|Member { node, slow_disk_ms, .. }| {
            slow_disk_ms.map(|ms| format!("the disk of node {node} is slow, and needs {ms} ms for a write"))
        });
        let clocks = self.members.iter().filter_map(|member| {
            let error = member.clock_error_seconds?;
            let direction = if error > 0 { "ahead of" } else { "behind" };
            Some(format!(
                "the clock of node {} is {} s {direction} the others, and keys expire by the leader's clock",
                member.node,
                error.unsigned_abs()
            ))
        });
        options.chain(links).chain(diverged).chain(disks).chain(clocks).collect()
    }

    pub(super) fn json(&self) -> serde_json::Value {
        let mut json = serde_json::json!(self);
        json["serving"] = self.tolerated_failures().is_some().into();
        json["healthy"] = self.is_healthy().into();
        json["tolerated_failures"] = self.tolerated_failures().unwrap_or(0).into();
        json
    }
}

/// Returns the size of the largest subset of `members` in which every pair is linked. A cluster has at most nine members.
fn largest_linked_group(members: &[&Member]) -> usize {
    let Some((first, rest)) = members.split_first() else { return 0 };
    let linked: Vec<_> = rest.iter().copied().filter(|other| first.is_linked_to(other)).collect();
    largest_linked_group(rest).max(1 + largest_linked_group(&linked))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Builds a status with one member for each word of `roles`. The word is the member's role. The suffix `!` marks an unreachable
    /// member, `~` a member that lags far behind, `#` one whose disk hangs, `+` one that is syncing, and `/` one without a link to node 2.
    fn status(roles: &str) -> Status {
        let member = |(node, word): (u16, &str)| {
            json!({
                "node": node, "address": format!("db:{node}"), "role": word.trim_end_matches(['!', '~', '#', '+', '/']),
                "reachable": !word.ends_with('!'), "disk_full": false, "data_differs": false, "diverged": false,
                "disk_hung": word.ends_with('#'), "syncing": word.ends_with('+'),
                "unlinked": Vec::from_iter(word.ends_with('/').then_some(2)),
                "different_options": [], "index": if word.ends_with('~') { 1 } else { 5000 },
            })
        };
        let members: Vec<_> = (1..).zip(roles.split(' ')).map(member).collect();
        let leader = roles.starts_with("leader").then_some(1);
        let status = json!({"cluster": "c", "node": 1, "leader": leader, "term": 1, "committed": 5000, "members": members});
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn slow_disks_and_wrong_clocks_are_shown() {
        let mut status = status("leader follower follower");
        status.members[1].slow_disk_ms = Some(700);
        status.members[2].clock_error_seconds = Some(-60);
        let table = status.table(None);
        for part in ["disk slow", "node 2 is slow, and needs 700 ms", "clock off", "node 3 is 60 s behind"] {
            assert!(table.contains(part), "{table}");
        }
    }

    #[test]
    fn only_working_and_linked_voters_count_towards_tolerated_failures() {
        for (roles, tolerated, is_healthy) in [
            ("leader", Some(0), false),
            ("leader learner learner", Some(0), false),
            ("leader follower follower", Some(1), true),
            ("leader follower follower~", Some(1), false),
            ("leader follower follower!", Some(0), false),
            ("leader follower follower follower follower!", Some(1), false),
            ("leader follower follower#", Some(0), false),
            ("leader follower follower+", Some(0), false),
            ("leader follower follower/", Some(0), false),
            ("leader follower follower/ follower/ follower", Some(1), false),
            ("leader# follower follower", None, false),
            ("leader follower! follower!", None, false),
            ("follower follower follower", None, false),
        ] {
            assert_eq!(
                (status(roles).tolerated_failures(), status(roles).is_healthy()),
                (tolerated, is_healthy),
                "{roles}"
            );
        }
    }
}
