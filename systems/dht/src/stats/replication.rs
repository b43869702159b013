//! Formats the state of replication for ROLE, INFO, CONFIG GET and `/metrics`. Unless a node has a stream for
//! replicas, it reports a log index where Redis reports a replication offset.

use crate::membership::discovery::{priority, run_id};
use crate::membership::view::{MemberView, Standing, View};
use crate::stats::core_stats::CoreStats;
use crate::stats::replicas::{ReplicaState, ReplicaStatus, ReplicasStatus, StreamStatus};
use dht_data::config::replica_of::Primary;
use machine::Metrics;
use wire::resp::Writer;

/// Returns the role of a node in Redis's terms. `view` is `None` on a node without replication.
pub(crate) fn role(view: Option<&View>) -> &'static str {
    if view.is_none_or(View::is_leader) { "master" } else { "slave" }
}

/// Returns the host and the port of the leader. If no leader is reachable, returns Redis's placeholders for an unknown address.
fn leader_address(view: &View) -> (&str, u16) {
    view.reachable_leader().map_or(("?", 0), |leader| (&leader.endpoint.host, leader.endpoint.port))
}

fn own_index(view: &View) -> u64 {
    view.member(view.node).map_or(0, |me| me.index)
}

pub(crate) fn replicas_of(cores: &[CoreStats]) -> ReplicasStatus {
    cores.iter().find_map(|stats| stats.replicas.clone()).unwrap_or_default()
}

fn own_offset(view: Option<&View>, status: &ReplicasStatus) -> u64 {
    status.stream.as_ref().map_or(view.map_or(0, |view| view.committed), StreamStatus::offset)
}

/// Returns the connected followers of a leader, and then the replicas. The offset of a follower is behind that of this node by the number
/// of entries that it lacks.
fn followers_and_replicas(view: Option<&View>, status: &ReplicasStatus) -> Vec<ReplicaStatus> {
    let offset = own_offset(view, status);
    let followers = view.filter(|view| view.is_leader()).into_iter().flat_map(|view| {
        view.followers().filter(|follower| follower.is_reachable).map(move |follower| ReplicaStatus {
            host: follower.endpoint.host.to_string(),
            port: follower.endpoint.port,
            state: if follower.snapshot_bytes.is_some() {
                ReplicaState::Snapshot
            } else {
                ReplicaState::Online
            },
            offset: offset.saturating_sub(lag(view, follower)),
            // The node closes the link to a follower that falls silent.
            silent_seconds: 0,
        })
    });
    followers.chain(status.replicas.iter().cloned()).collect()
}

/// Writes the reply to ROLE.
pub(crate) fn write_role(view: Option<&View>, status: &ReplicasStatus, into: &mut Writer<'_>) {
    if let Some(view) = view.filter(|view| !view.is_leader()) {
        let (host, port) = leader_address(view);
        let state = match view.reachable_leader() {
            None => "connect",
            Some(_) if view.lacks_data => "sync",
            Some(_) => "connected",
        };
        into.array(5);
        into.bulk(b"slave");
        into.bulk(host.as_bytes());
        into.integer(port.into());
        into.bulk(state.as_bytes());
        return into.integer(own_index(view) as i64);
    }
    let mut replicas = followers_and_replicas(view, status);
    replicas.retain(|replica| replica.state == ReplicaState::Online);
    into.array(3);
    into.bulk(b"master");
    into.integer(own_offset(view, status) as i64);
    into.array(replicas.len());
    for ReplicaStatus { host, port, offset, .. } in replicas {
        into.array(3);
        into.bulk(host.as_bytes());
        into.bulk(port.to_string().as_bytes());
        into.bulk(offset.to_string().as_bytes());
    }
}

/// Returns the lines of INFO's section `replication`. A lone node without a stream reports `own_run_id` as its replication ID.
pub(crate) fn info_lines(view: Option<&View>, status: &ReplicasStatus, own_run_id: &str) -> Vec<String> {
    let mut lines = vec![format!("role:{}", role(view))];
    if let Some(view) = view.filter(|view| !view.is_leader()) {
        let (host, port) = leader_address(view);
        let has_leader = view.reachable_leader().is_some();
        lines.extend([
            format!("master_host:{host}"),
            format!("master_port:{port}"),
            format!("master_link_status:{}", if has_leader && !view.lacks_data { "up" } else { "down" }),
            format!("master_sync_in_progress:{}", u8::from(has_leader && view.lacks_data)),
            format!("slave_repl_offset:{}", own_index(view)),
            format!("slave_priority:{}", view.member(view.node).map_or(0, priority)),
            // A follower passes writes on to the leader.
            "slave_read_only:0".to_owned(),
            "replica_announced:1".to_owned(),
        ]);
    }
    let replicas = followers_and_replicas(view, status);
    lines.push(format!("connected_slaves:{}", replicas.len()));
    lines.extend(
        replicas.iter().enumerate().map(|(number, replica)| format!("slave{number}:{}", replica.describe())),
    );
    lines.push("master_failover_state:no-failover".to_owned());
    let id = status.stream.as_ref().map(|stream| stream.id.clone()).or(view.map(|view| run_id(view.cluster)));
    lines.push(format!("master_replid:{}", id.as_deref().unwrap_or(own_run_id)));
    lines.push(format!("master_repl_offset:{}", own_offset(view, status)));
    lines.extend(status.backlog_lines());
    if let Some(View { node, term, elections, .. }) = view {
        lines.extend([
            format!("raft_node:{node}"),
            format!("raft_term:{term}"),
            format!("raft_elections:{elections}"),
        ]);
    }
    lines
}

/// Returns the value of the parameter `replicaof` for CONFIG GET, under that name and under `slaveof`. The followers of a shard report
/// their leader.
pub(crate) fn replicaof_parameter(
    view: Option<&View>,
    primary: Option<&Primary>,
) -> [(&'static str, String); 2] {
    let leader = view.filter(|view| !view.is_leader()).map(leader_address);
    let address = leader.or(primary.map(|primary| (primary.host.as_str(), primary.port)));
    ["replicaof", "slaveof"]
        .map(|name| (name, address.map_or_else(String::new, |(host, port)| format!("{host} {port}"))))
}

/// Returns the parameters that CONFIG GET reports only on a replicated node.
pub(crate) fn parameters(view: &View) -> Vec<(&'static str, String)> {
    let priority = view.member(view.node).map_or(0, priority).to_string();
    let synonyms = [
        (["replica-priority", "slave-priority"], priority),
        (["replica-read-only", "slave-read-only"], "no".to_owned()),
        (["replica-serve-stale-data", "slave-serve-stale-data"], "no".to_owned()),
    ];
    synonyms.into_iter().flat_map(|(names, value)| names.map(|name| (name, value.clone()))).collect()
}

/// Returns the number of committed entries that a member is not known to have.
fn lag(view: &View, member: &MemberView) -> u64 {
    view.committed.saturating_sub(member.index)
}

/// Writes the metrics of the node. Only one core may write them, because the values of all cores are added up.
pub(crate) fn write_metrics(view: &View, into: &mut Metrics) {
    let has_leader = view.reachable_leader().is_some();
    into.gauge("ringwise_dht_is_leader", "1 if this node is the leader", view.is_leader().into());
    into.gauge(
        "ringwise_dht_has_leader",
        "1 if this node can reach the leader, or is the leader and can reach a majority",
        has_leader.into(),
    );
    into.gauge(
        "ringwise_dht_lacks_data",
        "1 while this node waits for a snapshot or receives one",
        view.lacks_data.into(),
    );
    into.gauge("ringwise_dht_term", "the current Raft term", view.term as i64);
    into.gauge(
        "ringwise_dht_commit_index",
        "index of the last Raft log entry known to be committed",
        view.committed as i64,
    );
    into.counter(
        "ringwise_dht_elections_total",
        "successful leader elections that this node has observed",
        view.elections,
    );
    into.counter(
        "ringwise_dht_snapshot_transfers_total",
        "snapshots that this node has begun to send",
        view.transfers,
    );
    for member in &view.members {
        let mut gauge = |name, help, value| {
            into.gauge(format!("ringwise_dht_member_{name}{{node=\"{}\"}}", member.node), help, value)
        };
        gauge("is_voter", "1 if the member votes", (member.standing == Standing::Voter).into());
        gauge(
            "is_reachable",
            "1 if this node has a link to the member, or is the member",
            member.is_reachable.into(),
        );
        gauge("is_disk_full", "1 if the member's disk is full", member.is_disk_full.into());
        gauge(
            "is_disk_hung",
            "1 if the member's disk has stopped completing writes",
            member.is_disk_hung.into(),
        );
        gauge(
            "is_disk_slow",
            "1 if the member's disk needs 200 ms or more to make a write durable",
            member.slow_disk_ms.is_some().into(),
        );
        gauge(
            "clock_error_seconds",
            "seconds by which the member's clock is ahead of the others, or 0 if it is off by less than 5",
            member.clock_error_seconds.unwrap_or(0),
        );
        gauge(
            "has_diverged",
            "1 if the member's log has diverged from this node's",
            member.has_diverged.into(),
        );
        gauge(
            "has_different_data",
            "1 if a checksum has shown that the member's data differ",
            member.has_different_data.into(),
        );
        gauge(
            "lag_entries",
            "committed log entries that the member is not known to have",
            lag(view, member) as i64,
        );
        gauge(
            "snapshot_bytes",
            "bytes that the member has received in the current snapshot transfer",
            member.snapshot_bytes.unwrap_or(0) as i64,
        );
    }
}
