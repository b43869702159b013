//! Loads of arbitrary Redis commands, which come from templates (`--command`) or from a `MONITOR` capture (`--replay`).
//!
//! A *request* consists of one or more commands, such as a whole transaction. They are written together, and the request is answered when
//! the last reply arrives.

mod capture;
#[cfg(test)]
mod capture_tests;
mod monitor_line;
mod schedule;
mod scripts;
mod templates;
mod words;

use super::load::Load;
use super::server_query::BlockingConnection;
use super::target::{Protocol, STATUS_UNREACHABLE};
use crate::options::{KeyChoice, RunArgs, Speed};
use reactor::ExitError;
use scripts::Scripts;
use std::sync::Arc;
use wire::resp::Reply;

pub(crate) use capture::Capture;
pub(super) use schedule::Schedule;
pub(crate) use scripts::is_script_call;
pub(crate) use templates::{TemplateWriter, Templates};

/// The minimum pipeline depth of a replay that follows a schedule. A capture does not show which commands a client pipelined, so a request
/// is sent when it is due, even if its connection still awaits replies.
const SCHEDULED_DEPTH: u32 = 256;

#[derive(Debug)]
pub(crate) struct RedisLoad {
    pub(crate) source: Source,
    scripts: Scripts,
}

#[derive(Debug)]
pub(crate) enum Source {
    Templates(Templates),
    Capture(Capture),
}

/// The facts about a request that are needed to read its replies and to count it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// An index into [`RedisLoad::names`].
    pub(crate) name: usize,
    pub(crate) commands: u32,
    pub(crate) script_calls: u32,
    /// Whether the request contains `EXEC`, whose reply contains the errors of the transaction's commands.
    pub(crate) has_transaction: bool,
}

impl RedisLoad {
    /// Returns `load` with the commands that the options describe, or unchanged if they describe none. `database` is the one that the
    /// target's URL names.
    pub(super) fn apply(mut load: Load, args: &RunArgs, database: Option<u32>) -> Result<Load, String> {
        let options = &args.redis;
        if options.command.is_empty() && options.replay.is_none() {
            return options
                .script
                .is_empty()
                .then_some(load)
                .ok_or("--script needs --command or --replay".into());
        }
        if !matches!(load.protocol, Protocol::Resp) {
            return Err("--command and --replay need a Redis target, such as redis://127.0.0.1".to_owned());
        }
        let mut scripts = Scripts::read(&options.script)?;
        let source = match &options.replay {
            Some(_) if load.slot_owners.is_some() => {
                return Err(
                    "--replay does not support resp-cluster://: give one server as redis://".to_owned()
                );
            }
            Some(file) => {
                let mut capture = Capture::read(file, &mut scripts, database)
                    .map_err(|why| format!("--replay {}: {why}", file.display()))?;
                if let (None, Speed::Times(factor)) = (load.rate, options.speed.unwrap_or(Speed::Times(1.0)))
                {
                    capture.speed = Some(factor);
                }
                if load.rate.is_some() || capture.speed.is_some() {
                    load.pipeline = load.pipeline.max(SCHEDULED_DEPTH);
                }
                if args.duration.is_none() && args.requests.is_none() {
                    (load.duration, load.requests) = (None, Some(capture.requests.len() as u64));
                }
                load.connections = load.connections.min(capture.clients);
                Source::Capture(capture)
            }
            None if matches!(load.key_choice, KeyChoice::Latest { .. }) => {
                return Err("--key-choice latest cannot tell which --command writes: use zipfian".to_owned());
            }
            None => Source::Templates(Templates::parse(options, &scripts)?),
        };
        load.preload &= options.preload_command.is_some();
        load.check_values = false;
        load.redis = Some(Arc::new(Self { source, scripts }));
        Ok(load)
    }

    /// Returns the names under which the requests are reported.
    pub(crate) fn names(&self) -> &[String] {
        match &self.source {
            Source::Templates(templates) => &templates.names,
            Source::Capture(capture) => &capture.names,
        }
    }

    pub(crate) fn capture(&self) -> Option<&Capture> {
        match &self.source {
            Source::Templates(_) => None,
            Source::Capture(capture) => Some(capture),
        }
    }

    pub(crate) fn calls_scripts(&self) -> bool {
        match &self.source {
            Source::Templates(templates) => templates.calls_scripts(),
            Source::Capture(capture) => capture.requests.iter().any(|request| request.shape.script_calls > 0),
        }
    }

    /// Returns the bytes that distinguish this load from others.
    pub(super) fn fingerprint(&self) -> &[u8] {
        match &self.source {
            Source::Templates(templates) => templates.text.as_bytes(),
            Source::Capture(capture) => &capture.bytes,
        }
    }

    /// Loads the scripts into every target, and checks that each target has the databases of the capture.
    pub(crate) fn prepare(&self, load: &Load) -> Result<(), ExitError> {
        let databases = self.capture().into_iter().flat_map(|capture| &capture.databases);
        let selects = databases.filter(|number| **number != 0);
        let selects = selects.map(|number| vec![b"SELECT".to_vec(), number.to_string().into_bytes()]);
        let commands: Vec<_> = self.scripts.load_commands().chain(selects).collect();
        for target in load.targets.iter().filter(|_| !commands.is_empty()) {
            let failed = |why: String| ExitError {
                status: STATUS_UNREACHABLE,
                sentence: format!("{target} cannot be prepared for the run: {why}"),
            };
            let mut connection = BlockingConnection::open(*target, &load.login, load.timeout)
                .map_err(|error| failed(error.to_string()))?;
            for command in &commands {
                let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
                let refusal = connection.query(&words, |reply| match reply {
                    Reply::Error(why) => Some(String::from_utf8_lossy(why).into_owned()),
                    _ => None,
                });
                if let Some(why) = refusal.map_err(|error| failed(error.to_string()))? {
                    let (name, argument) = (words[0].escape_ascii(), words[1].escape_ascii());
                    return Err(failed(format!("{name} {argument} failed: {why}")));
                }
            }
        }
        Ok(())
    }
}
