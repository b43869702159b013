//! Parses and validates scenario files, which define the program, load, steps and events of a run. A step is one measurement
//! with a given number of nodes, cores and clients.

mod events;

pub(super) use events::{Action, NodeEvent, Planned, ShardChange, Target};

use super::COUNT_MAX;
use super::machine::Wanted;
use crate::named::named;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The maximum number of members in a shard of `dht`.
const SHARD_NODES_MAX: usize = 9;
/// The default `--duration` of `loadgen run`, in seconds.
const DURATION_DEFAULT: f64 = 10.0;

/// The contents of a scenario file.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// The file name without its extension.
    #[serde(skip)]
    pub(crate) name: String,
    /// The question that the run should answer.
    pub(crate) question: String,
    #[serde(default)]
    pub(crate) program: Program,
    /// For `dht`, how keys are assigned to static nodes (a fixed list of nodes, without shards): `md5-mod`, where clients pick the node, or
    /// `ring`.
    #[serde(default = "md5_mod")]
    pub(crate) placement: String,
    /// Extra arguments for every node, such as `["--max-memory", "1gb"]`.
    #[serde(default)]
    pub(crate) options: Vec<String>,
    /// Extra arguments for the front server, which receives the load and passes it on to the nodes.
    #[serde(default)]
    pub(crate) front_options: Vec<String>,
    /// For `faas`, the Python expression that each task evaluates.
    pub(crate) task: Option<String>,
    pub(crate) load: Load,
    #[serde(rename = "step")]
    pub(crate) steps: Vec<Size>,
    /// How often the whole list of steps is measured. The charts show the median and the range of the rounds.
    #[serde(default = "one")]
    pub(crate) rounds: usize,
    /// The events, such as killing a node, sorted by time. Every step applies all of them.
    #[serde(default, rename = "event")]
    pub(crate) events: Vec<Planned>,
    /// Whether to profile every node for flame graphs. Profiling adds a few percent of overhead.
    #[serde(default)]
    pub(crate) flame_graphs: bool,
    /// Whether nodes that share the CPUs of one machine get equal CPU quotas. Without quotas, a further node adds no capacity, so they
    /// are needed only to compare different numbers of nodes.
    #[serde(default = "yes")]
    pub(crate) quotas: bool,
    /// If nodes share the CPUs of one machine, the largest quota of a node, in per cent of a CPU. A small quota keeps the load generator
    /// from becoming the bottleneck.
    pub(crate) quota_percent: Option<NonZeroU8>,
}

named! {
    /// The program under test.
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub(crate) enum Program {
        /// Static nodes, or the members of shards
        #[default]
        Dht = "dht",
        /// The nodes are replicas, and the balancer is the front server
        Balancer = "balancer",
        /// The nodes are workers, and the service is the front server
        Faas = "faas",
        /// Nodes of one cluster
        Scheduler = "scheduler",
    }
}

impl Program {
    pub(crate) fn has_front(self) -> bool {
        matches!(self, Self::Balancer | Self::Faas)
    }
}

/// The size of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Size {
    /// The number of nodes at the start, in all shards together.
    pub(crate) nodes: usize,
    /// For `dht`, the number of Raft groups at the start, or `None` for static nodes.
    pub(crate) shards: Option<usize>,
    #[serde(default = "one")]
    pub(crate) clients: usize,
    /// Cores of each node.
    #[serde(default = "one_core")]
    pub(crate) cores: u16,
}

impl Size {
    pub(crate) fn nodes_per_shard(self) -> usize {
        self.nodes / self.shards.unwrap_or(1)
    }

    /// Returns the indices of the nodes that belong to `shard`.
    pub(crate) fn members(self, shard: usize) -> Range<usize> {
        shard * self.nodes_per_shard()..(shard + 1) * self.nodes_per_shard()
    }
}

/// The load generator and its parameters.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "by", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Load {
    /// Each `dht client` puts, gets and deletes `count` keys of its own, with one request in flight.
    Client {
        count: u32,
        #[serde(default = "value_size")]
        value_size: usize,
    },
    /// `loadgen run` with an agent on each client. An option `connections = 100` becomes `--connections 100`.
    Loadgen { options: BTreeMap<String, toml::Value> },
}

impl Load {
    /// Returns the duration of the measurement in seconds, or `None` if it ends after a number of requests.
    pub(crate) fn duration(&self) -> Option<f64> {
        let Self::Loadgen { options } = self else { return None };
        match options.get("duration") {
            Some(duration) => seconds(duration.as_str()?),
            None => (!options.contains_key("requests")).then_some(DURATION_DEFAULT),
        }
    }

    /// Returns the duration of the warm-up in seconds.
    pub(crate) fn warm_up(&self) -> f64 {
        let Self::Loadgen { options } = self else { return 0.0 };
        options.get("warm-up").and_then(toml::Value::as_str).and_then(seconds).unwrap_or(0.0)
    }
}

fn seconds(text: &str) -> Option<f64> {
    crate::duration::parse_duration(text).map(|duration| duration.as_secs_f64())
}

fn md5_mod() -> String {
    "md5-mod".to_owned()
}

fn one() -> usize {
    1
}

fn yes() -> bool {
    true
}

fn one_core() -> u16 {
    1
}

fn value_size() -> usize {
    20
}

impl Scenario {
    /// Reads a scenario from a `.toml` file, or a built-in scenario by name.
    pub(crate) fn read(root: &Path, named: &str) -> Result<Self, String> {
        let built_in = root.join("scripts/scenarios");
        let file = match named.ends_with(".toml") || named.contains('/') {
            true => PathBuf::from(named),
            false => built_in.join(format!("{named}.toml")),
        };
        let text = std::fs::read_to_string(&file).map_err(|error| {
            format!("{}: {error}. Give a file, or the name of one in {}", file.display(), built_in.display())
        })?;
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Self::parse(&name, &text).map_err(|why| format!("{}: {why}", file.display()))
    }

    fn parse(name: &str, text: &str) -> Result<Self, String> {
        let read: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        let mut new = Self { name: name.to_owned(), ..read };
        new.events.sort_by(|one, other| one.second.total_cmp(&other.second));
        new.check()?;
        Ok(new)
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        if self.steps.iter().any(|step| step.nodes == 0 || step.clients == 0 || step.cores == 0)
            || self.steps.is_empty()
        {
            return Err(
                "a scenario needs at least one [[step]], and nodes, clients and cores must be at least 1"
                    .to_owned(),
            );
        }
        if self.rounds == 0 {
            return Err("`rounds` must be at least 1".to_owned());
        }
        if !self.quotas && self.quota_percent.is_some() {
            return Err("`quota_percent` has no effect with `quotas = false`; remove one of them".to_owned());
        }
        if let Load::Client { count, .. } = self.load
            && (count == 0 || count > COUNT_MAX || self.steps.iter().any(|step| step.clients > 9))
        {
            return Err(format!(
                "`by = \"client\"` supports up to 9 clients and a count from 1 to {COUNT_MAX}"
            ));
        }
        let misplaced = [
            (
                matches!(self.load, Load::Client { .. }) && self.program != Program::Dht,
                "`by = \"client\"` applies only to dht",
            ),
            (self.task.is_some() && self.program != Program::Faas, "`task` applies only to faas"),
            (
                !self.front_options.is_empty() && !self.program.has_front(),
                "`front_options` apply only to balancer and faas",
            ),
        ];
        if let Some((_, what)) = misplaced.iter().find(|(is_misplaced, _)| *is_misplaced) {
            return Err(format!("{what}, but the program is {}", self.program));
        }
        if self.steps.iter().any(|step| step.shards.is_some()) {
            self.check_shards()?;
        } else if self.program == Program::Dht
            && matches!(self.load, Load::Loadgen { .. })
            && self.placement != "ring"
        {
            return Err("`by = \"loadgen\"` needs `placement = \"ring\"`: loadgen asks the nodes which of them owns a key, \
                        and with md5-mod they do not know"
                .to_owned());
        }
        self.steps
            .iter()
            .try_for_each(|size| events::check(&self.events, self.program, *size, self.load.duration()))
    }

    fn check_shards(&self) -> Result<(), String> {
        if self.program != Program::Dht || matches!(self.load, Load::Client { .. }) {
            return Err("`shards` applies only to dht with `by = \"loadgen\"`".to_owned());
        }
        self.steps.iter().try_for_each(|&Size { nodes, shards, .. }| match shards {
            None => Err("if one step sets `shards`, all steps must".to_owned()),
            Some(shards) if nodes.is_multiple_of(shards) && nodes / shards <= SHARD_NODES_MAX => Ok(()),
            Some(shards) => Err(format!(
                "{nodes} nodes cannot form {shards} equal shards of 1 to {SHARD_NODES_MAX} nodes; `nodes` is the total"
            )),
        })
    }

    /// Returns the number of a step's nodes, including those that join during the step.
    pub(crate) fn nodes_max(&self, size: Size) -> usize {
        let joins = self
            .events
            .iter()
            .filter(|event| matches!(&event.action, Action::Shard(change) if change.is_join));
        size.nodes + joins.count() * size.nodes_per_shard()
    }

    /// Returns the machines needed for the largest step. Smaller steps use only the first machines of each role.
    pub(crate) fn wanted(&self, tag: &str) -> Wanted {
        Wanted {
            tag: tag.to_owned(),
            nodes: self.steps.iter().map(|step| self.nodes_max(*step)).max().unwrap_or(0),
            cores: self.steps.iter().map(|step| step.cores).max().unwrap_or(0),
            has_front: self.program.has_front(),
            clients: self.steps.iter().map(|step| step.clients).max().unwrap_or(0),
            without_quotas: !self.quotas,
            quota_percent: self.quota_percent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<Scenario, String> {
        let start = "question = \"?\"\nload = { by = \"client\", count = 10 }\n";
        Scenario::parse("x", &format!("{start}{more}"))
    }

    #[test]
    fn largest_step_determines_the_machines() {
        let read = parse("[[step]]\nnodes = 4\n[[step]]\nnodes = 2\nclients = 3\n")
            .expect("the scenario should be valid");
        assert_eq!(
            read.wanted("t"),
            Wanted { tag: "t".to_owned(), nodes: 4, cores: 1, clients: 3, ..Wanted::default() }
        );
    }

    #[test]
    fn invalid_scenarios_are_refused() {
        assert!(parse("step = []\n").is_err());
        assert!(parse("[[step]]\nnodes = 0\n").is_err());
        assert!(parse("rounds = 0\n[[step]]\nnodes = 1\n").is_err_and(|why| why.contains("at least 1")));
        let quota = "quotas = false\nquota_percent = 5\n[[step]]\nnodes = 1\n";
        assert!(parse(quota).is_err_and(|why| why.contains("has no effect")));
        assert!(parse("[[step]]\nnodes = 1\nclients = 10\n").is_err());
        let loadgen = |placement: &str| {
            let text =
                "question = \"?\"\nload = { by = \"loadgen\", options = {} }\nstep = [{ nodes = 2 }]\n";
            Scenario::parse("x", &format!("{text}{placement}"))
        };
        assert!(loadgen("placement = \"ring\"").is_ok());
        assert!(loadgen("").is_err_and(|why| why.contains("placement = \"ring\"")));
        assert!(loadgen("program = 'faas'\ntask = '1'").is_ok());
        assert!(loadgen("program = 'balancer'\ntask = '1'").is_err_and(|why| why.contains("only to faas")));
        assert!(
            parse("program = 'faas'\n[[step]]\nnodes = 1\n").is_err_and(|why| why.contains("only to dht"))
        );
        let event = "[[step]]\nnodes = 1\n[[event]]\nsecond = 1\nwhat = \"kill\"\nnode = ";
        assert!(parse(&format!("{event}0\n")).is_ok());
        assert!(parse(&format!("{event}1\n")).is_err());
    }

    #[test]
    fn durations_are_read() {
        let read = ["2s", "500ms", "1m30s", "x"].map(seconds);
        assert_eq!(read, [Some(2.0), Some(0.5), Some(90.0), None]);
    }

    #[test]
    fn nodes_must_form_equal_shards() {
        for (shards, nodes, is_valid) in [(2, 6, true), (2, 3, false), (0, 3, false), (1, 10, false)] {
            let text = "question = '?'\nload = { by = 'loadgen', options = {} }\n[[step]]";
            assert_eq!(
                Scenario::parse("x", &format!("{text}\nshards = {shards}\nnodes = {nodes}")).is_ok(),
                is_valid
            );
        }
    }

    #[test]
    fn built_in_scenarios_are_valid() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"))
            .ancestors()
            .nth(2)
            .expect("the crate should be two levels below the repository root");
        for entry in std::fs::read_dir(root.join("scripts/scenarios"))
            .expect("failed to list scripts/scenarios")
            .flatten()
        {
            Scenario::read(root, &entry.path().display().to_string()).expect("the scenario should be valid");
        }
    }
}
