//! Scenario files, such as `loadgen/scenarios/*.toml`. Each file states a question, such as how fast a server is, and lists the runs that
//! answer the question. The settings in a file are options of `loadgen run`. They are converted to a command line, which is then parsed in
//! the usual way, so each run can be repeated by hand.

use super::arguments::parse_run;
use super::cli::RunArgs;
use super::text_file::{check_decoded, read_text_with_comments};
use clap::{ArgAction, Args as _};
use reactor::ExitError;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const RUNS_MAX: usize = 256;
/// Options whose single value is a comma-separated list.
const LIST_OPTIONS: [&str; 4] = ["cores", "source", "mix", "value-size"];

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    pub(crate) question: String,
    /// The server to measure. `--target` on the command line overrides it.
    target: String,
    /// A run ends as expected if its verdict starts with one of these strings, such as `VALID` or `INVALID: generator-limited`.
    pub(crate) expect: Vec<String>,
    /// Options shared by all runs.
    #[serde(default)]
    load: BTreeMap<String, toml::Value>,
    /// If this is empty, there is a single run with the shared options.
    #[serde(default, rename = "run")]
    runs: Vec<ScenarioRun>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct ScenarioRun {
    #[serde(default)]
    name: String,
    #[serde(flatten)]
    load: BTreeMap<String, toml::Value>,
}

impl Scenario {
    fn parse(text: &str) -> Result<Self, String> {
        check_encoding(text)?;
        let scenario: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        match (scenario.expect.is_empty(), scenario.runs.len()) {
            (true, _) => Err("`expect` must list at least one verdict".to_owned()),
            (_, runs) if runs > RUNS_MAX => Err(format!("{runs} runs exceed the limit of {RUNS_MAX}")),
            (false, _) => Ok(scenario),
        }
    }

    pub(crate) fn open(path: &Path) -> Result<Self, ExitError> {
        let wrong = |why: String| ExitError::misuse(format!("{}: {why}", path.display()));
        let text = read_text_with_comments(path).map_err(wrong)?;
        Self::parse(&text).map_err(wrong)
    }

    /// Returns the name and arguments of each run. `target` overrides the file's target, and the options in `more` are
    /// appended to every run.
    pub(crate) fn steps(
        &self,
        target: Option<&str>,
        more: &[String],
    ) -> Result<Vec<(String, RunArgs)>, ExitError> {
        let target = target.unwrap_or(&self.target);
        let only = [ScenarioRun::default()];
        let runs = if self.runs.is_empty() { &only[..] } else { &self.runs };
        runs.iter().map(|run| Ok((run.name.clone(), self.step(target, run, more)?))).collect()
    }

    fn step(&self, target: &str, run: &ScenarioRun, more: &[String]) -> Result<RunArgs, ExitError> {
        let wrong = |why: String| ExitError::misuse(format!("run {:?}: {why}", run.name));
        let mut options = with_flag_names(&self.load).map_err(wrong)?;
        options.extend(with_flag_names(&run.load).map_err(wrong)?);
        let mut arguments = vec![target.to_owned()];
        for (name, value) in &options {
            arguments.extend(option(name, value).map_err(wrong)?);
        }
        arguments.extend_from_slice(more);
        parse_run(&arguments).map_err(|error| wrong(error.sentence))
    }

    pub(crate) fn expects(&self, verdict: &str) -> bool {
        self.expect.iter().any(|expected| verdict.starts_with(expected))
    }
}

/// Fails if undecodable bytes occur in a string. A comment may contain them, and anywhere else they are a syntax error.
fn check_encoding(text: &str) -> Result<(), String> {
    let offset = text.find('\0').or_else(|| {
        DeTable::parse(text).ok()?.get_ref().values().find_map(|value| find_undecodable(value, text))
    });
    let Some(offset) = offset else { return Ok(()) };
    check_decoded(&text[offset..], 1 + text[..offset].matches('\n').count())
}

/// Returns the offset in `text` of a U+FFFD that belongs to a string within `value`.
fn find_undecodable(value: &Spanned<DeValue<'_>>, text: &str) -> Option<usize> {
    match value.get_ref() {
        DeValue::String(_) => {
            Some(value.span().start + text[value.span()].find(char::REPLACEMENT_CHARACTER)?)
        }
        DeValue::Array(values) => values.iter().find_map(|value| find_undecodable(value, text)),
        DeValue::Table(table) => table.values().find_map(|value| find_undecodable(value, text)),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Boolean(_) | DeValue::Datetime(_) => None,
    }
}

/// Converts each option name to the name of its flag, in which underscores become hyphens. As a result, a run's value overrides the shared
/// value even if the file spells the option differently in the two places.
fn with_flag_names(
    options: &BTreeMap<String, toml::Value>,
) -> Result<BTreeMap<String, &toml::Value>, String> {
    let mut renamed = BTreeMap::new();
    for (name, value) in options {
        let flag = name.replace('_', "-");
        if renamed.insert(flag.clone(), value).is_some() {
            return Err(format!(
                "{flag} is given twice: write it once, with an array if it has several values"
            ));
        }
    }
    Ok(renamed)
}

/// Returns the command-line arguments for an option. The value `false` produces no arguments, and an array repeats the
/// option once for each element.
fn option(name: &str, value: &toml::Value) -> Result<Vec<String>, String> {
    let flag = format!("--{name}");
    let mut values = match value {
        toml::Value::Boolean(true) => return Ok(vec![flag]),
        toml::Value::Boolean(false) => return Ok(Vec::new()),
        toml::Value::Array(items) => items.iter().map(|item| scalar(name, item)).collect::<Result<_, _>>()?,
        other => vec![scalar(name, other)?],
    };
    if values.len() > 1 && LIST_OPTIONS.contains(&name) {
        values = vec![values.join(",")];
    }
    if values.len() > 1 && takes_one_value(name) {
        return Err(format!("{name} takes one value, not an array: write a [[run]] for each value"));
    }
    // If a value that begins with a hyphen were a separate argument, it would be parsed as an option. Attach it to the flag with `=`.
    let arguments = |text: String| match text.starts_with('-') {
        true => vec![format!("{flag}={text}")],
        false => vec![flag.clone(), text],
    };
    Ok(values.into_iter().flat_map(arguments).collect())
}

fn scalar(name: &str, value: &toml::Value) -> Result<String, String> {
    match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        toml::Value::Float(number) => Ok(number.to_string()),
        other => {
            Err(format!("{name} must be a string, a number or an array of them; found {}", other.type_str()))
        }
    }
}

/// Returns whether this option takes a single value, so that repeating the option would replace the earlier value.
fn takes_one_value(name: &str) -> bool {
    let command = RunArgs::augment_args(clap::Command::new("run"));
    let mut arguments = command.get_arguments();
    arguments.any(|argument| {
        argument.get_long() == Some(name) && !matches!(argument.get_action(), ArgAction::Append)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
        question = "How fast?"
        target = "resp://127.0.0.1:6379"
        expect = ["VALID", "INVALID: machine stalled"]
        [load]
        connections = 50
        rate = "10k"
        no_preload = true
        [[run]]
        name = "few"
        [[run]]
        name = "many"
        connections = 500
    "#;

    #[test]
    fn a_scenario_becomes_command_lines() {
        let scenario = Scenario::parse(TEXT).unwrap();
        let steps = scenario.steps(None, &["--seed".into(), "7".into()]).unwrap();
        let lines: Vec<_> = steps.iter().map(|(_, args)| args.command()).collect();
        assert_eq!(
            lines,
            [
                "loadgen run resp://127.0.0.1:6379 --connections 50 --no-preload --rate 10k --seed 7",
                "loadgen run resp://127.0.0.1:6379 --connections 500 --no-preload --rate 10k --seed 7",
            ]
        );
        assert_eq!((steps[1].1.connections, steps[1].1.no_preload), (500, true));
        // An option on the command line overrides the one in the file.
        let typed = scenario.steps(None, &["-c".into(), "7".into()]).unwrap();
        assert!(typed.iter().all(|(_, args)| args.connections == 7));
        let elsewhere = scenario.steps(Some("frame://127.0.0.1:5050"), &[]).unwrap();
        assert_eq!(elsewhere[0].1.target, "frame://127.0.0.1:5050");
        assert!(scenario.expects("VALID") && scenario.expects("INVALID: machine stalled: 2 %"));
        assert!(!scenario.expects("INVALID: generator-limited"));
    }

    #[test]
    fn arrays_repeat_an_option_or_form_its_list() {
        let shared = r#"header = ["A: 1, 2", "B: 3"]
            fail_if = ["p99>1s", "errors>1"]
            cores = [0, 2]
            body = "--boundary""#;
        let text = TEXT.replace("no_preload = true", shared).replace("connections = 500", "fail-if = []");
        let steps = Scenario::parse(&text).unwrap().steps(None, &["-H".into(), "C: 4".into()]).unwrap();
        let (few, many) = (&steps[0].1, &steps[1].1);
        assert_eq!(few.http.header, ["A: 1, 2", "B: 3", "C: 4"]);
        assert_eq!((few.cores.as_deref(), few.http.body.as_deref()), (Some(&[0, 2][..]), Some("--boundary")));
        assert_eq!((few.fail_if.len(), many.fail_if.len()), (2, 0));
    }

    #[test]
    fn only_comments_may_have_undecodable_bytes() {
        let parse = |rest: &str| {
            Scenario::parse(&format!("question = 'q'\ntarget = 't'\nexpect = ['VALID']\n{rest}"))
        };
        assert!(parse("[[run]] # f\u{fffd}r\nheader = [ # f\u{fffd}r\n'A: #']").is_ok());
        let error = parse("[[run]]\nheader = ['A: # f\u{fffd}r']").unwrap_err();
        assert_eq!(error, "line 5 is not valid UTF-8: save the file as UTF-8");
        assert!(parse("[\0l\0").unwrap_err().starts_with("line 4 contains a NUL byte"));
    }

    #[test]
    fn invalid_scenarios_are_refused() {
        let refused = |from: &str, to: &str| {
            let text = TEXT.replace(from, to);
            Scenario::parse(&text)
                .and_then(|scenario| scenario.steps(None, &[]).map(drop).map_err(|error| error.sentence))
        };
        assert!(refused("no_preload", "no_such").unwrap_err().contains("--no-such"));
        assert!(refused("\"10k\"", "\"fast\"").unwrap_err().contains("write 200k"));
        assert!(refused("\"10k\"", "[1, 2]").unwrap_err().contains("rate takes one value"));
        assert!(refused("\"10k\"", "[[1]]").unwrap_err().contains("found array"));
        assert!(refused("no_preload", "no-preload = true\nno_preload").unwrap_err().contains("given twice"));
        assert!(refused("[\"VALID\", \"INVALID: machine stalled\"]", "[]").is_err());
        assert!(refused("question", "questoin").is_err());
    }

    #[test]
    fn all_bundled_scenarios_are_valid() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let mut count = 0;
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let scenario = Scenario::open(&path).unwrap_or_else(|error| panic!("{error}"));
            let steps = scenario.steps(None, &[]).unwrap_or_else(|error| panic!("{error}"));
            assert!(!steps.is_empty() && scenario.question.ends_with('?'), "{}", path.display());
            count += 1;
        }
        assert!(count >= 4, "{count}");
    }
}
