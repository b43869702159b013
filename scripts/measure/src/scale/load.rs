//! Generates the load of a step, using either `dht client` or `loadgen`. With `loadgen`, each client machine runs an
//! agent.

use super::experiment::{PHASES, Round};
use super::findings::{Operation, Step};
use super::machine::{Machine, RunningProgram, words};
use super::programs::Layout;
use super::scenario::Load;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The timeouts for an agent to become ready, and for loadgen to connect and preload its keys.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The time that loadgen may take to exit after the measurement.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);
const PORT: u16 = 7300;

/// The parameters of a step's load.
pub(super) struct LoadRun<'a> {
    pub(super) layout: Layout<'a>,
    pub(super) clients: &'a [Box<dyn Machine>],
    pub(super) password: &'a str,
    /// The directory for the results.
    pub(super) folder: &'a Path,
}

impl LoadRun<'_> {
    /// Runs the load. Calls `began` when the measurement starts, with its duration in seconds if that is known.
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
        let listed: Vec<String> = self.clients.iter().map(|client| client.socket(PORT).to_string()).collect();
        let mut words: Vec<String> =
            ["sh", "-c", "exec \"$@\" 2>&1", "sh", "./loadgen", "run"].map(str::to_owned).into();
        words.extend(self.layout.target(self.password)?);
        words.extend(["--agents".to_owned(), listed.join(",")]);
        words.extend(["--key-file", "password", "--out", "load"].map(str::to_owned));
        words.extend(options.iter().flat_map(|(option, value)| arguments(option, value)));
        let seconds = |option| options.get(option).and_then(toml::Value::as_str).and_then(seconds);
        let (warm_up, duration) = (seconds("warm-up").unwrap_or(0.0), seconds("duration").unwrap_or(10.0));
        let mut run = self.clients[0].start(&words, "load.log")?;
        run.line(&format!("{} agents with ", agents.len()), START_TIMEOUT)?;
        std::thread::sleep(Duration::from_secs_f64(warm_up));
        began(Some(duration));
        run.finish(Duration::from_secs_f64(duration) + FINISH_TIMEOUT)?;
        for file in ["run.json", "timeline.csv", "report.html"] {
            self.clients[0].fetch(&format!("load/{file}"), &self.folder.join(file))?;
        }
        agents.into_iter().try_for_each(RunningProgram::stop)?;
        let read =
            |file| fs::read_to_string(self.folder.join(file)).map_err(|error| format!("{file}: {error}"));
        let result =
            serde_json::from_str(&read("run.json")?).map_err(|error| format!("run.json: {error}"))?;
        Ok(step(&result, &read("timeline.csv")?))
    }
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

/// Parses a duration such as `2s`, `500ms` or `1m30s` into seconds, as `loadgen` does.
fn seconds(text: &str) -> Option<f64> {
    let (mut rest, mut sum) = (text, 0.0);
    while !rest.is_empty() {
        let (number, more) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, more) =
            more.split_at(more.find(|letter: char| !letter.is_alphabetic()).unwrap_or(more.len()));
        let unit = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 0.001,
            "s" => 1.0,
            "m" | "min" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        sum += number.parse::<f64>().ok()? * unit;
        rest = more;
    }
    Some(sum)
}

/// Converts loadgen's `run.json` and `timeline.csv` into a step.
fn step(result: &Value, timeline: &str) -> Step {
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
    let measured = timeline.lines().map(|line| line.split(',').collect::<Vec<_>>());
    let measured = measured.filter(|cells| cells.get(1) == Some(&"measured"));
    Step {
        per_second: operation.per_second,
        operations: vec![operation],
        doubts: invalid_reason.into_iter().collect(),
        timeline: measured.filter_map(|cells| cells.get(2)?.parse().ok()).collect(),
        ..Step::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn invalid_result_keeps_its_reason() {
        let result = json!({"verdict": "INVALID: machine stalled", "why": "12 %", "rate": 5.0, "errors": {"a": 2, "b": 1}});
        let step = step(&result, "second,phase,requests\n0,warm-up,9\n1,measured,5\n");
        assert_eq!(step.doubts, ["INVALID: machine stalled: 12 %"]);
        assert_eq!((step.timeline, step.operations[0].errors), (vec![5.0], 3));
    }

    #[test]
    fn durations_are_read() {
        let read = ["2s", "500ms", "1m30s", "x"].map(seconds);
        assert_eq!(read, [Some(2.0), Some(0.5), Some(90.0), None]);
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
