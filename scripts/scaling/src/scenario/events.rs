//! The timed events of a scenario, and the check that each of them is possible when its time comes.

use super::{Program, Size};
use crate::named::{Named as _, named};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The latest second at which an event can be planned. If the duration of the load is known, an event must also come before
/// the end of the load.
const SECOND_MAX: f64 = 86_400.0;

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "EventTable")]
pub(crate) struct Planned {
    /// Seconds after the measurement began.
    pub(crate) second: f64,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Node(NodeEvent, Target),
    Shard(ShardChange),
}

named! {
    /// A fault of a node, or the recovery from a fault.
    pub(crate) enum NodeEvent {
        /// Kill the process with SIGKILL
        Kill = "kill",
        /// End the process with SIGTERM
        Terminate = "terminate",
        /// Start the process again
        Restart = "restart",
        /// Suspend the process, leaving its connections open
        Stop = "stop",
        /// Resume the process
        Continue = "continue",
        /// Disconnect the machine from all others
        Cut = "cut",
        /// Reconnect the machine
        Join = "join",
    }
}

impl NodeEvent {
    pub(crate) fn is_fault(self) -> bool {
        matches!(self, Self::Kill | Self::Terminate | Self::Stop | Self::Cut)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Node(usize),
    /// A fault applies to the current leader of this shard. A recovery applies to the same node as the previous fault with
    /// this target, even if that node is no longer the leader.
    LeaderOf(usize),
}

/// A shard that joins and receives its slots, or that is drained.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ShardChange {
    pub(crate) shard: usize,
    pub(crate) is_join: bool,
    /// The `--rate` of the migration.
    pub(crate) rate: Option<String>,
}

/// An `[[event]]` table of a scenario file, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EventTable {
    second: f64,
    what: String,
    node: Option<usize>,
    leader_of: Option<usize>,
    shard: Option<usize>,
    rate: Option<String>,
}

impl TryFrom<EventTable> for Planned {
    type Error = String;

    fn try_from(table: EventTable) -> Result<Self, String> {
        let EventTable { second, what, node, leader_of, shard, rate } = table;
        let event = NodeEvent::named(&what);
        if event.is_none() && what != "drain" {
            let known: Vec<String> = NodeEvent::ALL.iter().map(NodeEvent::to_string).collect();
            return Err(format!("unknown event `{what}`: use {} or drain", known.join(", ")));
        }
        if rate.is_some() && shard.is_none() {
            return Err("`rate` applies only to an event with a `shard`".to_owned());
        }
        let action = match (event, node, leader_of, shard) {
            (Some(event), Some(node), None, None) => Action::Node(event, Target::Node(node)),
            (Some(event), None, Some(shard), None) => Action::Node(event, Target::LeaderOf(shard)),
            (Some(NodeEvent::Join) | None, None, None, Some(shard)) => {
                Action::Shard(ShardChange { shard, is_join: event.is_some(), rate })
            }
            (None, ..) => return Err("`drain` needs a `shard`, and no other target".to_owned()),
            (Some(NodeEvent::Join), ..) => {
                return Err("`join` needs exactly one of `node`, `leader_of` and `shard`".to_owned());
            }
            (Some(_), ..) => return Err(format!("`{what}` needs either `node` or `leader_of`")),
        };
        match (0.0..=SECOND_MAX).contains(&second) {
            true => Ok(Self { second, action }),
            false => Err(format!("`second` must be from 0 to {SECOND_MAX}")),
        }
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            Action::Node(event, Target::Node(node)) => write!(out, "`{event}` of node {node}"),
            Action::Node(event, Target::LeaderOf(shard)) => {
                write!(out, "`{event}` of the leader of shard {shard}")
            }
            Action::Shard(ShardChange { shard, is_join: true, .. }) => write!(out, "`join` of shard {shard}"),
            Action::Shard(ShardChange { shard, .. }) => write!(out, "`drain` of shard {shard}"),
        }?;
        write!(out, " at second {}", self.second)
    }
}

/// Checks that every event is possible in a cluster that starts with the given `size`. The events must be sorted by time. `duration` is the
/// length of the measurement in seconds, if known.
pub(super) fn check(
    events: &[Planned],
    program: Program,
    size: Size,
    duration: Option<f64>,
) -> Result<(), String> {
    let mut cluster = ClusterModel { program, size, drained: BTreeSet::new(), nodes: BTreeMap::new() };
    events.iter().try_for_each(|event| {
        let applied = match (&event.action, duration) {
            (_, Some(end)) if event.second >= end => Err(format!("the measurement ends at second {end}")),
            (Action::Node(what, target), _) => cluster.apply(*what, *target),
            (Action::Shard(change), _) => cluster.change(change),
        };
        applied.map_err(|why| format!("{event} is impossible: {why}"))
    })
}

/// A model of the cluster's state after the events that have been checked so far.
struct ClusterModel {
    program: Program,
    size: Size,
    drained: BTreeSet<usize>,
    nodes: BTreeMap<Target, NodeModel>,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct NodeModel {
    process: Process,
    is_cut: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Process {
    #[default]
    Running,
    Stopped,
    Ended,
}

impl ClusterModel {
    fn apply(&mut self, what: NodeEvent, target: Target) -> Result<(), String> {
        match target {
            Target::Node(node) if node >= self.size.nodes => {
                return Err(format!("a step has only the nodes 0 to {}", self.size.nodes - 1));
            }
            Target::Node(_) => {}
            Target::LeaderOf(shard) => self.check_exists(shard)?,
        }
        // The leader is not known in advance, so a `leader_of` event might hit the same node as another event of that shard.
        let may_be_same = |other: Target| match (target, other) {
            (Target::Node(node), Target::LeaderOf(shard)) | (Target::LeaderOf(shard), Target::Node(node)) => {
                node / self.size.nodes_per_shard() == shard
            }
            (Target::LeaderOf(shard), Target::LeaderOf(other)) => shard == other && what.is_fault(),
            (Target::Node(_), Target::Node(_)) => false,
        };
        if self.nodes.iter().any(|(other, state)| *state != NodeModel::default() && may_be_same(*other)) {
            return Err("a fault with `leader_of` cannot overlap with other events of that shard".to_owned());
        }
        let node = self.nodes.entry(target).or_default();
        if what == NodeEvent::Restart && node.is_cut && self.program == Program::Faas {
            return Err("a worker cannot start while it is cut off".to_owned());
        }
        node.apply(what).map_err(str::to_owned)
    }

    fn change(&mut self, &ShardChange { shard, is_join, .. }: &ShardChange) -> Result<(), String> {
        let shards = self.shards()?;
        if is_join {
            if shard != shards {
                return Err(format!("the next new shard has the number {shards}"));
            }
            if self.size.nodes == 1 {
                return Err("a cluster of one node admits no other node without a restart".to_owned());
            }
            self.size.nodes += self.size.nodes_per_shard();
            self.size.shards = Some(shards + 1);
            return Ok(());
        }
        self.check_exists(shard)?;
        match self.drained.insert(shard) {
            false => Err("the shard was drained earlier".to_owned()),
            true if self.drained.len() == shards => Err("no other shard could take its slots".to_owned()),
            true => Ok(()),
        }
    }

    fn shards(&self) -> Result<usize, String> {
        self.size.shards.ok_or_else(|| "the steps do not set `shards`".to_owned())
    }

    fn check_exists(&self, shard: usize) -> Result<(), String> {
        match self.shards()? {
            shards if shard < shards => Ok(()),
            shards => Err(format!("a step has only the shards 0 to {}", shards - 1)),
        }
    }
}

impl NodeModel {
    fn apply(&mut self, what: NodeEvent) -> Result<(), &'static str> {
        use NodeEvent::{Continue, Cut, Join, Kill, Restart, Stop, Terminate};
        use Process::{Ended, Running, Stopped};
        match (what, self.process) {
            (Cut, _) if self.is_cut => return Err("the node is already cut off"),
            (Join, _) if !self.is_cut => return Err("the node is not cut off; to add nodes, name a `shard`"),
            (Cut | Join, _) => self.is_cut = what == Cut,
            (Kill, Running | Stopped) | (Terminate, Running) => self.process = Ended,
            (Restart, Ended) | (Continue, Stopped) => self.process = Running,
            (Stop, Running) => self.process = Stopped,
            (Restart, Running | Stopped) => {
                return Err("the node has not ended; `kill` or `terminate` it first");
            }
            (Kill | Terminate | Stop | Continue, Ended) => {
                return Err("the node has ended; `restart` it first");
            }
            (Terminate | Stop, Stopped) => return Err("the node is stopped; `continue` it first"),
            (Continue, Running) => return Err("the node is not stopped"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Scenario;

    /// Parses a scenario with the given events, such as `1 kill node=0`. The scenario has one shard of three nodes, and its
    /// load lasts 8 seconds.
    fn parse(events: &str) -> Result<Scenario, String> {
        let mut text = "question = '?'\nload = { by = 'loadgen', options = { duration = '8s' } }\n\
                        step = [{ shards = 1, nodes = 3 }]\n"
            .to_owned();
        for event in events.split(", ") {
            let words: Vec<&str> = event.split(' ').collect();
            text += &format!(
                "[[event]]\nsecond = {}\nwhat = '{}'\n{}\n",
                words[0],
                words[1],
                words[2..].join("\n")
            );
        }
        Scenario::parse("x", &text)
    }

    #[test]
    fn possible_events_are_accepted_in_any_order() {
        for (events, nodes) in [
            ("2 restart node=0, 1 kill node=0, 3 cut node=0, 4 join node=0", 3),
            ("1 terminate leader_of=0, 1 restart leader_of=0, 2 stop leader_of=0", 3),
            ("1 join shard=1 rate='1MB', 2 kill node=5, 2 kill leader_of=0, 3 drain shard=0", 6),
        ] {
            assert_eq!(parse(events).map(|scenario| scenario.wanted("").nodes), Ok(nodes));
        }
    }

    #[test]
    fn impossible_events_are_refused() {
        for (events, expected) in [
            ("8 kill node=0", "`kill` of node 0 at second 8 is impossible: the measurement ends at second 8"),
            ("nan kill node=0", "`second` must be"),
            ("1 kil node=0", "unknown event `kil`"),
            ("1 kill nod=0", "unknown field `nod`"),
            ("1 kill shard=0", "needs either"),
            ("1 restart node=0", "has not ended"),
            ("1 kill node=0, 2 kill node=0", "has ended"),
            ("1 continue node=0", "not stopped"),
            ("1 join node=0", "not cut off"),
            ("1 kill node=3, 2 join shard=1", "only the nodes 0 to 2"),
            ("1 kill leader_of=0, 2 restart node=0", "cannot overlap"),
            ("1 join shard=2", "has the number 1"),
            ("1 drain shard=0", "no other shard"),
            ("1 drain shard=1", "only the shards 0 to 0"),
        ] {
            let why = parse(events).expect_err(events);
            assert!(why.contains(expected), "{events}: {why}");
        }
    }
}
