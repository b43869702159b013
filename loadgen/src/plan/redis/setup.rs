//! Builds a load of Redis commands from the options, and prepares the server for it.

use super::scripts::Scripts;
use super::{Capture, RedisLoad, Source, Templates};
use crate::options::{KeyChoice, RunArgs, Speed};
use crate::plan::limits::pipeline_max;
use crate::plan::{BlockingConnection, Load, Protocol, STATUS_UNREACHABLE};
use reactor::ExitError;
use std::sync::Arc;
use wire::resp::Reply;

/// The pipeline depth of a replay that follows a schedule, unless `--pipeline` is higher or the requests are large. A capture does not show
/// which commands a client pipelined, so a request is sent when it is due, even if its connection still awaits replies.
const SCHEDULED_DEPTH: u32 = 256;

impl RedisLoad {
    /// Returns `load` with the commands that the options describe, or unchanged if they describe none. `database` is the one that the
    /// target's URL names.
    pub(crate) fn apply(mut load: Load, args: &RunArgs, database: Option<u32>) -> Result<Load, String> {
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
                if options.unordered {
                    capture.remove_order();
                }
                if load.rate.is_some() || capture.speed.is_some() {
                    load.pipeline = load.pipeline.max(SCHEDULED_DEPTH);
                }
                let largest = capture.requests.iter().map(|request| request.bytes.len()).max();
                load.pipeline = load.pipeline.min(pipeline_max(largest.unwrap_or(0)));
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
