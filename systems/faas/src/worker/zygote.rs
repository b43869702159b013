//! The zygote: a Python process that imports the preloaded modules and forks the slots. It uses a line-based protocol
//! on stdin and stdout. When the zygote exits, all slots end, and the worker restarts the zygote with exponential
//! backoff.

use super::config::Config;
use super::recall::RecallEvent;
use super::slot::{AssignedTask, ExitStatus};
use crate::dispatch::PAYLOAD_MAX;
use crate::pickle::ErrorClass;
use crate::restrictions::RESTRICTIONS;
use crate::uuid::Uuid;
use crate::{base64, python};
use core::time::Duration;
use data_encoding::HEXLOWER;
use machine::{ChildId, Command, ConnId, Context, Instant, Limit, PipeKind};
use serde_json::{Value, json};

/// The hooks of a task that has timed out receive its arguments only if they have at most this many bytes.
const LOGGED_PAYLOAD_MAX: usize = 1024 * 1024;

/// The maximum length of an output line, in bytes. A longer line cannot be part of the protocol and is dropped.
const LINE_MAX: usize = 16 * 1024;

/// The initial and maximum backoff before a restart.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Details of the Python interpreter that the slots run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PythonInfo {
    /// The Python version.
    pub python: Box<str>,
    /// The dill version. It is empty if dill is not installed.
    pub dill: Box<str>,
    /// A bit set of the active sandbox restrictions, indexed as in `restrictions.rs`.
    pub restrictions: u16,
    /// Why the inactive restrictions are unavailable.
    pub remarks: Box<str>,
}

/// An event that the zygote reports. Slots are identified by their launch number, which the worker assigns to each slot process that it
/// starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZygoteEvent {
    /// The zygote is ready to fork slots.
    Ready(PythonInfo),
    /// The zygote failed to start for this reason, and is exiting.
    Failed(Box<str>),
    /// The process of a slot has ended with this status.
    Ended(u64, ExitStatus),
    /// No process of a slot is left.
    Gone(u64),
    /// A slot could not be forked, for this reason.
    Unstarted(u64, Box<str>),
}

/// Bytes that the zygote has read from a slot's output. The zygote answers [`Zygote::read_output`] with a series of
/// these reads, and marks the last one by leaving `bytes` empty.
#[derive(Debug)]
pub(super) struct OutputRead {
    pub launch: u64,
    pub task: Uuid,
    pub position: u64,
    pub bytes: Vec<u8>,
    /// Whether the bytes belong to the shortened output for the task's result. The zygote sends that output unasked when a slot has ended.
    pub is_for_result: bool,
}

#[derive(Debug, Default)]
pub(super) struct Zygote {
    /// The reads that `on_output` has parsed. The caller of `on_output` must remove and handle them.
    pub(super) reads: Vec<OutputRead>,
    /// The events about recalls, with their launch numbers. The caller of `on_output` must also handle these.
    pub(super) recalls: Vec<(u64, RecallEvent)>,
    child: Option<ChildId>,
    input: Option<ConnId>,
    output: Option<ConnId>,
    errors: Option<ConnId>,
    /// The incomplete last lines of stdout and stderr.
    output_line: Vec<u8>,
    error_line: Vec<u8>,
    python: Option<PythonInfo>,
    failures: u32,
    /// When to start the zygote, if it is not running.
    pub(super) start_at: Option<Instant>,
}

impl Zygote {
    pub(super) fn start(&mut self, config: &Config, cx: &mut impl Context) {
        self.start_at = None;
        self.output_line.clear();
        self.error_line.clear();
        let env = vec![
            ("PYTHONUNBUFFERED".into(), "1".into()),
            (python::SOURCE_VARIABLE.into(), python::SOURCE.into()),
        ];
        let mut command = Command {
            program: config.python.program.clone(),
            args: vec!["-c".into(), python::BOOTSTRAP.into()],
            env,
            dir: Some(config.directory.clone()),
            pipes: vec![PipeKind::Input, PipeKind::Output],
            ..Command::default()
        };
        if let Some(app) = &config.app {
            command.env.extend_from_slice(&app.env);
            command.dir = Some(app.directory.clone());
            command.limits.push(Limit::StandardError);
        } else {
            command.env.push(("PYTHONDONTWRITEBYTECODE".into(), "1".into()));
            command.pipes.push(PipeKind::Error);
        }
        self.child = Some(cx.spawn(command));
    }

    /// Registers one of the zygote's pipes, and sends the settings once stdin is open.
    pub(super) fn on_pipe(
        &mut self,
        child: ChildId,
        kind: PipeKind,
        conn: ConnId,
        config: &Config,
        cx: &mut impl Context,
    ) {
        if self.child != Some(child) {
            return;
        }
        match kind {
            PipeKind::Input => {
                self.input = Some(conn);
                cx.write(conn, settings(config).as_bytes());
            }
            PipeKind::Output => self.output = Some(conn),
            PipeKind::Error => self.errors = Some(conn),
        }
    }

    /// Whether `conn` is one of the zygote's pipes.
    pub(super) fn owns(&self, conn: ConnId) -> bool {
        [self.input, self.output, self.errors].contains(&Some(conn))
    }

    /// Returns the details of the zygote's Python once it is ready.
    pub(super) fn python(&self) -> Option<&PythonInfo> {
        self.python.as_ref()
    }

    /// Closes the zygote's input, after which it sends the application's shutdown signal and exits. Returns whether there is nothing left
    /// to wait for.
    pub(super) fn stop(&mut self, cx: &mut impl Context) -> bool {
        if let Some(conn) = self.input.take() {
            cx.close(conn);
        }
        self.python.is_none()
    }

    /// Handles the exit of a child. Returns `false` if the child was not the zygote.
    pub(super) fn on_exit(&mut self, child: ChildId, now: Instant) -> bool {
        if self.child != Some(child) {
            return false;
        }
        let pause = PAUSE.saturating_mul(1 << self.failures.min(8)).min(PAUSE_MAX);
        let failures = self.failures + 1;
        *self = Self { failures, start_at: Some(now + pause), ..Self::default() };
        true
    }

    pub(super) fn start_slot(&self, launch: u64, secret: &[u8; 16], cx: &mut impl Context) {
        if let Some(conn) = self.input {
            cx.write(conn, start_line(launch, secret).as_bytes());
        }
    }

    /// Asks the zygote to kill a slot and all processes that the slot started.
    pub(super) fn kill_slot(&self, launch: u64, cx: &mut impl Context) {
        if let Some(conn) = self.input {
            cx.write(conn, format!("kill {launch}\n").as_bytes());
        }
    }

    /// Asks the zygote for the output that a running task has printed after `position`.
    pub(super) fn read_output(&self, launch: u64, task: Uuid, position: u64, cx: &mut impl Context) {
        if let Some(conn) = self.input {
            cx.write(conn, format!("output {launch} {:032x} {position}\n", task.0).as_bytes());
        }
    }

    /// Asks the zygote to make a slot skip its unstarted tasks up to `last`, provided that it has started task `kept`.
    pub(super) fn recall(&self, launch: u64, kept: u64, last: u64, cx: &mut impl Context) {
        if let Some(conn) = self.input {
            cx.write(conn, format!("recall {launch} {kept} {last}\n").as_bytes());
        }
    }

    /// Makes the next slot of an application log that a task has ended with its process.
    pub(super) fn log_failure(
        &self,
        task: &AssignedTask,
        class: ErrorClass,
        message: &str,
        config: &Config,
        cx: &mut impl Context,
    ) {
        if let (Some(conn), Some(_)) = (self.input, &config.app) {
            let mut payload = Vec::new();
            if task.payload.len() <= LOGGED_PAYLOAD_MAX {
                base64::encode(&task.payload, &mut payload);
            }
            let (name, payload) = (String::from_utf8_lossy(&task.code), String::from_utf8_lossy(&payload));
            let failure =
                json!([name, task.id.to_string(), class.name(), message, task.retried.unwrap_or(0), payload]);
            cx.write(conn, format!("log {failure}\n").as_bytes());
        }
    }

    /// Makes the zygote import the client package, so that slots that are forked later already have it imported.
    pub(super) fn import_client(&self, cx: &mut impl Context) {
        if let Some(conn) = self.input {
            cx.write(conn, b"import ringwise\n");
        }
    }

    /// Parses the zygote's stdout into events, and logs its stderr.
    pub(super) fn on_output(&mut self, conn: ConnId, bytes: &[u8], log_line: fn(&str)) -> Vec<ZygoteEvent> {
        let is_error = self.errors == Some(conn);
        let held = if is_error { &mut self.error_line } else { &mut self.output_line };
        held.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(end) = held.iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&held[..end]).into_owned();
            held.drain(..=end);
            if is_error {
                log_line(&format!("python: {line}"));
            } else if let Some(read) = parse_output(&line) {
                self.reads.push(read);
            } else if let Some(recall) = RecallEvent::parse(&line) {
                self.recalls.push(recall);
            } else {
                events.extend(parse_event(&line));
            }
        }
        if held.len() > LINE_MAX {
            held.clear();
        }
        for event in &events {
            if let ZygoteEvent::Ready(python) = event {
                self.python = Some(python.clone());
                self.failures = 0;
            }
        }
        events
    }
}

/// Parses a line of the zygote's stdout. Returns `None` if the line is not an event.
#[must_use]
pub fn parse_event(line: &str) -> Option<ZygoteEvent> {
    let (verb, rest) = line.split_once(' ')?;
    Some(match verb {
        "ready" => ZygoteEvent::Ready(python_info(&serde_json::from_str(rest).ok()?)),
        "failed" => ZygoteEvent::Failed(rest.into()),
        "gone" => ZygoteEvent::Gone(rest.parse().ok()?),
        "ended" => {
            let mut words = rest.split(' ');
            let launch = words.next()?.parse().ok()?;
            let how = words.next()?;
            let number = words.next()?.parse().ok()?;
            let exit = if how == "signal" { ExitStatus::Signal(number) } else { ExitStatus::Exit(number) };
            ZygoteEvent::Ended(launch, exit)
        }
        "unstarted" => {
            let (launch, why) = rest.split_once(' ')?;
            ZygoteEvent::Unstarted(launch.parse().ok()?, why.into())
        }
        _ => return None,
    })
}

fn parse_output(line: &str) -> Option<OutputRead> {
    let mut words = line.split(' ');
    let verb = words.next().filter(|verb| ["output", "printed"].contains(verb))?;
    Some(OutputRead {
        is_for_result: verb == "printed",
        launch: words.next()?.parse().ok()?,
        task: Uuid::parse(words.next()?)?,
        position: words.next()?.parse().ok()?,
        bytes: base64::decode(words.next()?.as_bytes()).ok()?,
    })
}

fn python_info(json: &Value) -> PythonInfo {
    let text = |name: &str| -> Box<str> { json[name].as_str().unwrap_or_default().into() };
    let names: Vec<&str> = json["jails"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let held = (0_u16..).zip(RESTRICTIONS).filter(|(_, name)| names.contains(name));
    let restrictions = held.map(|(bit, _)| 1_u16 << bit).sum();
    PythonInfo { python: text("python"), dill: text("dill"), restrictions, remarks: text("remarks") }
}

/// Returns the settings line, which the zygote reads first.
#[must_use]
pub fn settings(config: &Config) -> String {
    let limits = &config.sandbox.limits;
    let texts = |all: &[Box<str>]| -> Vec<String> { all.iter().map(|text| text.to_string()).collect() };
    let all = json!({
        "app": config.app.as_ref().map(|app| &app.target),
        "log_level": config.app.as_ref().map(|app| app.log_level),
        "socket": socket(config),
        "directory": &*config.directory,
        "preload": texts(&config.python.preload),
        "pythonpath": texts(&config.python.path),
        "memory": limits.memory,
        "file_size": limits.file_size,
        "cpu": limits.cpu.as_secs_f64(),
        "processes": limits.processes,
        "output": limits.output,
        "result": PAYLOAD_MAX,
        "network": config.sandbox.is_networked,
        "mounts": texts(&config.sandbox.mounts),
        "hidden": texts(&config.sandbox.hidden),
        "token": !config.token.is_empty(),
        "unrestricted": config.sandbox.is_unrestricted,
        "modules": python::MODULES,
        "client": python::CLIENT,
        "user_base": config.sandbox.user_base,
    });
    format!("{all}\n")
}

/// Returns the line that makes the zygote fork a slot.
pub(super) fn start_line(launch: u64, secret: &[u8; 16]) -> String {
    format!("start {launch} {}\n", HEXLOWER.encode(secret))
}

/// The path of the socket to which slots connect.
pub(super) fn socket(config: &Config) -> String {
    format!("{}/slots", config.directory)
}

/// The path of the socket through which tasks reach the service.
pub(super) fn relay_socket(config: &Config) -> String {
    format!("{}/relay", config.directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_and_ignores_other_lines() {
        assert_eq!(parse_event("ended 7 signal 11"), Some(ZygoteEvent::Ended(7, ExitStatus::Signal(11))));
        assert_eq!(parse_event("ended 7 exit 3"), Some(ZygoteEvent::Ended(7, ExitStatus::Exit(3))));
        assert_eq!(parse_event("gone 8"), Some(ZygoteEvent::Gone(8)));
        assert_eq!(
            parse_event("unstarted 9 OSError: no"),
            Some(ZygoteEvent::Unstarted(9, "OSError: no".into()))
        );
        assert_eq!(
            parse_event("failed --preload x: no"),
            Some(ZygoteEvent::Failed("--preload x: no".into()))
        );
        let line = r#"ready {"python":"3.11.7","dill":"","jails":["memory","no-network"],"remarks":""}"#;
        let Some(ZygoteEvent::Ready(python)) = parse_event(line) else { panic!("it is ready") };
        assert_eq!((&*python.python, python.restrictions), ("3.11.7", 1 << 2 | 1 << 6));
        for nothing in ["", "ready", "ready {", "ended 7", "ended x exit 3", "gone", "gone x", "hello there"]
        {
            assert_eq!(parse_event(nothing), None, "{nothing}");
        }
    }
}
