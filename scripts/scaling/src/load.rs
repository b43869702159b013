//! Generates the load of a step (one measurement of a scenario), using either `dht client` or `loadgen`. With `loadgen`, each client
//! machine runs `loadgen agent`, and one `loadgen run` coordinates these agents.

use super::experiment::{PHASES, Round};
use super::findings::{ErrorCount, Operation, Step};
use super::machine::{Machine, RunningProgram, words};
use super::programs::Layout;
use super::scenario::Load;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// `READY_TIMEOUT` is the time that an agent may take to become ready. `START_TIMEOUT` is the time that loadgen may take to
/// connect and to preload its keys.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The time that loadgen may take to exit after the measurement.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for a load that ends after a number of requests.
const UNTIMED_MAX: Duration = Duration::from_secs(24 * 3600);
/// The estimated delay between loadgen's report that the agents are ready and the start of the load. The scenario's events, such as killing
/// a node, are timed from the end of this delay plus the warm-up. The estimate is deliberately high. If it were too low, an event planned
/// for second 3 would occur just before that second and would disturb second 2 of the timeline.
const START_DELAY: Duration = Duration::from_millis(25);
const PORT: u16 = 7300;
/// Columns of `timeline.csv`.
const REQUESTS_COLUMN: usize = 2;
const MAX_US_COLUMN: usize = 7;

/// The parameters of a step's load.
pub(super) struct LoadRun<'a> {
    pub(super) layout: Layout<'a>,
    pub(super) clients: &'a [Box<dyn Machine>],
    pub(super) password: &'a str,
    /// The directory for the results.
    pub(super) folder: &'a Path,
}

impl LoadRun<'_> {
    /// Runs the load. Calls `began` when the measurement starts, and passes it the duration of the measurement in seconds, if
    /// known.
    pub(super) fn run(&self, began: impl FnOnce(Option<f64>)) -> Result<Step, String> {
        match &self.layout.scenario.load {
            Load::Client { count, value_size } => {
                began(None);
                self.classic(*count, *value_size)
            }
            Load::Loadgen { options } => self.loadgen(options, began),
        }
    }

    fn classic(&self, count: u32, value_size: usize) -> Result<Step, String> {
        let line = format!(
            "./dht client --nodes nodes.json --auth-file password --placement {} --value-size {value_size}",
            self.layout.scenario.placement
        );
        let round =
            Round::run(self.clients.iter().map(|client| client.command(&words(&line))).collect(), count)?;
        println!("{}", round.line());
        let operation = |(kind, phase): (&&str, &super::experiment::Phase)| Operation {
            kind: (*kind).to_owned(),
            count: phase.operations,
            seconds: phase.seconds,
            per_second: phase.rate(),
            average_us: Some(phase.average_ms * 1000.0),
            ..Operation::default()
        };
        let operations: Vec<Operation> = PHASES.iter().zip(&round.phases).map(operation).collect();
        let all: u64 = operations.iter().map(|one| one.count).sum();
        let per_second = all as f64 / operations.iter().map(|one| one.seconds).sum::<f64>();
        Ok(Step { per_second, operations, ..Step::default() })
    }

    fn loadgen(
        &self,
        options: &BTreeMap<String, toml::Value>,
        began: impl FnOnce(Option<f64>),
    ) -> Result<Step, String> {
        let agent = |client: &dyn Machine| {
            let line = format!("./loadgen agent --key-file password --listen {}", client.socket(PORT));
            let mut agent = client.start(&words(&line), "agent.log")?;
            agent.line("READY ", READY_TIMEOUT)?;
            Ok(agent)
        };
        let agents = self
            .clients
            .iter()
            .map(|client| agent(&**client))
            .collect::<Result<Vec<RunningProgram>, String>>()?;
        let mut words: Vec<String> = ["sh", "-c", "exec \"$@\" 2>&1", "sh"].map(str::to_owned).into();
        words.extend(loadgen_command(self.clients, self.layout.target(self.password)?, options));
        let load = &self.layout.scenario.load;
        let (warm_up, duration) = (load.warm_up(), load.duration());
        let mut run = self.clients[0].start(&words, "load.log")?;
        run.line(&format!("{} agents with ", agents.len()), START_TIMEOUT)?;
        std::thread::sleep(START_DELAY + Duration::from_secs_f64(warm_up));
        began(duration);
        run.finish(duration.map_or(UNTIMED_MAX, Duration::from_secs_f64) + FINISH_TIMEOUT)?;
        for file in ["run.json", "timeline.csv", "errors.csv", "report.html"] {
            self.clients[0].fetch(&format!("load/{file}"), &self.folder.join(file))?;
        }
        agents.into_iter().try_for_each(RunningProgram::stop)?;
        let read =
            |file| fs::read_to_string(self.folder.join(file)).map_err(|error| format!("{file}: {error}"));
        let result =
            serde_json::from_str(&read("run.json")?).map_err(|error| format!("run.json: {error}"))?;
        Ok(step(&result, &read("timeline.csv")?, &read("errors.csv")?, warm_up))
    }
}

/// Returns the command line of `loadgen run`.
pub(super) fn loadgen_command(
    clients: &[Box<dyn Machine>],
    target: Vec<String>,
    options: &BTreeMap<String, toml::Value>,
) -> Vec<String> {
    let agents: Vec<String> = clients.iter().map(|client| client.socket(PORT).to_string()).collect();
    let own = words(&format!("--agents {} --key-file password --out load", agents.join(",")));
    let given = options.iter().flat_map(|(option, value)| arguments(option, value)).collect();
    [words("./loadgen run"), target, own, given].concat()
}

/// Converts a TOML option to arguments. `true` becomes a flag without a value, and `false` is omitted.
fn arguments(option: &str, value: &toml::Value) -> Vec<String> {
    let value = match value {
        toml::Value::Boolean(false) => return Vec::new(),
        toml::Value::Boolean(true) => None,
        value => Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned)),
    };
    [format!("--{option}")].into_iter().chain(value).collect()
}

/// Converts loadgen's `run.json`, `timeline.csv` and `errors.csv` into a step.
fn step(result: &Value, timeline: &str, errors: &str, warm_up: f64) -> Step {
    let time = |name: &str| result["latency_us"]["response"][name].as_f64();
    let operation = Operation {
        kind: "all".to_owned(),
        count: result["requests"].as_u64().unwrap_or(0),
        seconds: result["seconds"].as_f64().unwrap_or(0.0),
        per_second: result["rate"].as_f64().unwrap_or(0.0),
        average_us: time("mean"),
        p50_us: time("p50"),
        p99_us: time("p99"),
        errors: result["errors"]
            .as_object()
            .into_iter()
            .flat_map(|all| all.values())
            .filter_map(Value::as_u64)
            .sum(),
    };
    let invalid_reason = match result["verdict"].as_str() {
        Some("VALID") => None,
        verdict => {
            Some(format!("{}: {}", verdict.unwrap_or("no verdict"), result["why"].as_str().unwrap_or("")))
        }
    };
    let whole_seconds = ((warm_up + operation.seconds).floor() - warm_up.ceil()) as usize;
    let column = |at: usize, divisor: f64| {
        let mut values = vec![0.0; whole_seconds];
        for (second, cells) in measured_rows(timeline, warm_up).filter(|(second, _)| *second < whole_seconds)
        {
            values[second] = cells.get(at).and_then(|cell| cell.parse().ok()).unwrap_or(0.0) / divisor;
        }
        values
    };
    let errors = measured_rows(errors, warm_up).filter_map(|(second, cells)| {
        let [_, kind, count, last_ms] = cells[..] else { return None };
        let last = last_ms.parse::<f64>().ok()? / 1000.0 - warm_up;
        Some(ErrorCount { second, kind: kind.to_owned(), count: count.parse().ok()?, last })
    });
    Step {
        per_second: operation.per_second,
        operations: vec![operation],
        doubts: invalid_reason.into_iter().collect(),
        timeline_start: warm_up.ceil() - warm_up,
        timeline: column(REQUESTS_COLUMN, 1.0),
        slowest_ms: column(MAX_US_COLUMN, 1000.0),
        errors: errors.collect(),
        first_refusal: result["first_refusal"].as_str().map(str::to_owned),
        ..Step::default()
    }
}

/// Returns the rows after the warm-up, each with the index of its second in the step's timeline.
fn measured_rows(csv: &str, warm_up: f64) -> impl Iterator<Item = (usize, Vec<&str>)> {
    csv.lines().filter_map(move |line| {
        let cells: Vec<&str> = line.split(',').collect();
        Some((cells[0].parse::<usize>().ok()?.checked_sub(warm_up.ceil() as usize)?, cells))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn invalid_result_keeps_its_reason() {
        let result = json!({"verdict": "INVALID: machine stalled", "why": "12 %", "seconds": 1.0, "errors": {"a": 2, "b": 1}});
        let step = step(
            &result,
            "second,phase,requests\n0,warm-up,9\n1,measured,5\n",
            "0,a,9,10\n1,a,2,1250\n",
            1.0,
        );
        assert_eq!(step.errors, [ErrorCount { second: 0, kind: "a".into(), count: 2, last: 0.25 }]);
        assert_eq!(step.doubts, ["INVALID: machine stalled: 12 %"]);
        assert_eq!((step.timeline, step.operations[0].errors), (vec![5.0], 3));
    }

    #[test]
    fn options_become_loadgen_arguments() {
        let options = "connections = 5\nduration = \"1m\"\nno-check = true\nno-preload = false\n";
        let options: BTreeMap<String, toml::Value> =
            toml::from_str(options).expect("the options should be valid TOML");
        let words: Vec<String> =
            options.iter().flat_map(|(option, value)| arguments(option, value)).collect();
        assert_eq!(words.join(" "), "--connections 5 --duration 1m --no-check");
    }
}
