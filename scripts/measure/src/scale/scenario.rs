//! Parses and validates scenario files, which define the program, load, steps and events of a run.

use super::COUNT_MAX;
use super::machine::Wanted;
use crate::named::named;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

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
    /// For `dht`, how keys are assigned to nodes: `md5-mod`, where clients pick the node, or `ring`.
    #[serde(default = "md5_mod")]
    pub(crate) placement: String,
    /// Extra arguments for every node, such as `["--max-memory", "1gb"]`.
    #[serde(default)]
    pub(crate) options: Vec<String>,
    /// Extra arguments for the front server.
    #[serde(default)]
    pub(crate) front_options: Vec<String>,
    /// For `faas`, the Python expression that each task evaluates.
    pub(crate) task: Option<String>,
    pub(crate) load: Load,
    #[serde(rename = "step")]
    pub(crate) steps: Vec<Size>,
    /// The timed events, which are applied in every step.
    #[serde(default, rename = "event")]
    pub(crate) events: Vec<Planned>,
    /// Whether to profile every node for flame graphs. Profiling adds a few percent of overhead.
    #[serde(default)]
    pub(crate) flame_graphs: bool,
}

named! {
    /// The program under test.
    #[derive(Default, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub(crate) enum Program {
        /// Static nodes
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
    pub(crate) nodes: usize,
    #[serde(default = "one")]
    pub(crate) clients: usize,
    /// Cores of each node.
    #[serde(default = "one_core")]
    pub(crate) cores: u16,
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

/// An event that is scheduled for a node.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Planned {
    /// Seconds after the load began.
    pub(crate) second: f64,
    pub(crate) what: NodeEvent,
    pub(crate) node: usize,
}

/// A fault, or the recovery from one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeEvent {
    /// Kill the process with SIGKILL
    Kill,
    /// Start the process again
    Restart,
    /// Suspend the process, leaving its connections open
    Stop,
    /// Resume the process
    Continue,
    /// Disconnect the machine from all others
    Cut,
    /// Reconnect the machine
    Join,
}

fn md5_mod() -> String {
    "md5-mod".to_owned()
}

fn one() -> usize {
    1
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
        let file = match named.ends_with(".toml") {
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
        let new = Self { name: name.to_owned(), ..read };
        new.check()?;
        Ok(new)
    }

    fn check(&self) -> Result<(), String> {
        if self.steps.iter().any(|step| step.nodes == 0 || step.clients == 0 || step.cores == 0)
            || self.steps.is_empty()
        {
            return Err(
                "a scenario needs at least one [[step]], and nodes, clients and cores must be at least 1"
                    .to_owned(),
            );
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
        if self.program == Program::Dht
            && matches!(self.load, Load::Loadgen { .. })
            && self.placement != "ring"
        {
            return Err("`by = \"loadgen\"` needs `placement = \"ring\"`: loadgen asks the nodes which of them owns a key, \
                        and with md5-mod they do not know"
                .to_owned());
        }
        let fewest = self.steps.iter().map(|step| step.nodes).min().unwrap_or(0);
        match self
            .events
            .iter()
            .find(|event| event.node >= fewest || !event.second.is_finite() || event.second < 0.0)
        {
            Some(event) => Err(format!(
                "the event for node {} has an invalid time, or the node is missing from a step",
                event.node
            )),
            None => Ok(()),
        }
    }

    /// Returns the machines needed for the largest step. Smaller steps use only the first machines of each role.
    pub(crate) fn wanted(&self, tag: &str) -> Wanted {
        Wanted {
            tag: tag.to_owned(),
            nodes: self.steps.iter().map(|step| step.nodes).max().unwrap_or(0),
            cores: self.steps.iter().map(|step| step.cores).max().unwrap_or(0),
            has_front: self.program.has_front(),
            clients: self.steps.iter().map(|step| step.clients).max().unwrap_or(0),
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
            Wanted { tag: "t".to_owned(), nodes: 4, cores: 1, has_front: false, clients: 3 }
        );
    }

    #[test]
    fn invalid_scenarios_are_refused() {
        assert!(parse("step = []\n").is_err());
        assert!(parse("[[step]]\nnodes = 0\n").is_err());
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
