//! Runs a script, and executes the commands that it calls.
//!
//! A script may use any key, and may run for any time. It is first run optimistically: on a core instead of a pool thread, and with only
//! the keys that it declares. If the script needs another key or more time, it is interrupted with a [`Retry`]. The caller then rolls back
//! the script's changes and runs the script again.

use super::call;
use crate::execution::script_control::ScriptControl;
use crate::execution::transaction::{Admission, Retry};
use crate::stats::{Stats, info};
use dht_data::acl::user::User;
use dht_data::commands::acl_rules;
use dht_data::commands::args::Args;
use dht_data::commands::names::CommandNames;
use dht_data::commands::request::Request;
use dht_data::commands::row::*;
use dht_data::commands::scripts::parse_sha;
use dht_data::commands::server_command::{Query, ServerCommand};
use dht_data::commands::stateless::{NOT_FROM_SCRIPT, write_stateless};
use dht_data::commands::{permissions, table};
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::programs::contain_panic;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::{Reply, ReplyFormat};
use scripting::{Failure, Host, Interrupt, Library, Program, Script, TICK_INSTRUCTIONS};
use state::Slot;
use std::sync::Arc;
use wire::resp::Version;

/// The work that scripts may do on a core before they are moved to a pool thread, in Lua instructions. That much work takes about 5 ms,
/// which is half the time after which the runtime reports a stall.
pub(super) const BUDGET: u64 = 1_000_000;
/// Each command that a script calls counts as this many instructions against the budget, plus an amount for its bytes.
const CALL_COST: u64 = 100;
/// This many bytes of a command's words or reply count as one instruction.
const BYTES_PER_INSTRUCTION: usize = 8;
/// After a script has ended, the `call_reply` buffer is shrunk to at most this many bytes.
const REPLY_CAPACITY_MAX: usize = 64 * 1024;
/// The maximum number of permission denials that one script or transaction adds to the ACL LOG and to the counters.
const DENIALS_MAX: usize = 128;
/// A script that declares more keys is not watched for undeclared ones, because each of its calls would search the list.
const WATCHED_KEYS_MAX: usize = 32;

const UNKNOWN_COMMAND: Error = Error::new("ERR Unknown Redis command called from script");
const WRONG_ARITY: Error = Error::new("ERR Wrong number of args calling Redis command from script");

/// The circumstances in which scripts run.
pub(super) struct Environment<'a> {
    pub(super) limits: &'a Limits,
    pub(super) names: &'a CommandNames,
    pub(super) stats: &'a mut Stats,
    pub(super) admission: &'a Admission,
    /// The client's user, or `None` if that user has full access.
    pub(super) user: Option<&'a User>,
    /// Returns whether a key is available. It is `None` if the keyspace has the stores of all cores.
    pub(super) scope: Option<&'a dyn Fn(&[u8]) -> bool>,
    /// The state that is shared with the cores. It is present only on a pool thread, where a script is never retried.
    pub(super) control: Option<&'a ScriptControl>,
    /// The part of [`BUDGET`] that is left.
    pub(super) budget: u64,
    pub(super) warn: Option<fn(&str)>,
    /// Receives the reply of each called command.
    pub(super) call_reply: &'a mut Buffer,
}

enum Loaded {
    Script(Arc<Script>),
    Function(Arc<Library>, usize),
}

/// The reason why a script has no result.
enum Stop {
    Error(Error),
    Retry(Retry),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Error(error.into())
    }
}

impl Environment<'_> {
    /// Executes EVAL, FCALL or one of their variants, and appends the reply. An outer `Err` means that the caller must roll back the script
    /// and retry it. An inner `Err` is an error that has been written as the reply.
    pub(super) fn run_script(
        &mut self,
        request: &Request<'_>,
        name: ProgramName,
        keyspace: &mut Keyspace<'_>,
        into: &mut Buffer,
    ) -> core::result::Result<Result, Retry> {
        let mut retry = None;
        let result = Reply::write(into, request.reply_to.format, |reply| {
            self.load_and_run(request, name, keyspace, reply).or_else(|stop| match stop {
                Stop::Error(error) => Err(error),
                Stop::Retry(reason) => {
                    retry = Some(reason);
                    self.stats.script_denials.clear();
                    Ok(())
                }
            })
        });
        self.call_reply.truncate(Mark::default());
        self.call_reply.bytes.shrink_to(REPLY_CAPACITY_MAX);
        retry.map_or(Ok(result), Err)
    }

    fn load_and_run(
        &mut self,
        request: &Request<'_>,
        name: ProgramName,
        keyspace: &mut Keyspace<'_>,
        reply: &mut Reply<'_>,
    ) -> core::result::Result<(), Stop> {
        let args = request.args(self.limits, None);
        keyspace.observe_programs();
        let (loaded, key_count) = self.load(&args, name, keyspace)?;
        let (program, flags) = match &loaded {
            Loaded::Script(script) => (Program::Script(script), script.flags),
            Loaded::Function(library, index) => {
                (Program::Function(library, *index), library.functions[*index].flags)
            }
        };
        if flags.has_shebang && !flags.no_writes {
            if request.command.has(READONLY) {
                return Err("ERR Can not execute a script with write flag using *_ro command.".into());
            }
            self.admission.check(!flags.allow_oom)?;
        }
        if let Some(control) = self.control {
            control.begin((name == ProgramName::Function).then_some(request.words));
            keyspace.begin_undo();
        }
        let (keys, arguments) = args.words[3..].split_at(key_count);
        let (version, reply_max) = (reply.version(), self.limits.reply_max.max(self.limits.request_max));
        let mut interpreter = core::mem::take(&mut keyspace.programs().interpreter);
        keyspace.is_in_script = true;
        let mut host = ScriptHost {
            declared: (self.scope.is_none() && keys.len() <= WATCHED_KEYS_MAX).then_some(keys),
            environment: self,
            keyspace,
            request,
            database: request.database,
            is_read_only: flags.no_writes || request.command.has(READONLY),
            ignores_memory_limit: flags.has_shebang,
            retry: None,
        };
        let result = contain_panic(&mut interpreter, |interpreter| {
            interpreter.run(program, keys, arguments, &mut host, version, reply_max, reply.bytes_mut())
        });
        let retry = host.retry;
        keyspace.is_in_script = false;
        if let (Loaded::Function(library, _), Ok(Err(Failure::Interrupted { .. }))) = (&loaded, &result) {
            // The library's local variables cannot be rolled back, so they start again from their initial values.
            interpreter.forget_library(&library.name);
        }
        keyspace.programs().interpreter = interpreter;
        let result = match result {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Failure::Error(text))) => {
                if let [b'-', last_error @ .., b'\r', b'\n'] = &self.call_reply.bytes[..]
                    && text.as_bytes().starts_with(last_error)
                {
                    self.stats.error_passed_on(&text);
                }
                Err(text.into())
            }
            Ok(Err(Failure::Interrupted { location })) => {
                Err(retry.map_or_else(|| self.abandon(&location, keyspace).into(), Stop::Retry))
            }
            // On a core, a rollback also undoes the earlier commands of an EXEC. Only a pool thread can roll back the script alone.
            Err(_) if self.control.is_none() => Err(Stop::Retry(Retry::OnThread)),
            Err(panic) => Err((panic + roll_back(keyspace)).into()),
        };
        if self.control.is_some() {
            keyspace.commit();
        }
        result
    }

    /// Returns the script or function that a request calls, and the number of keys that the request declares.
    fn load(
        &self,
        args: &Args<'_>,
        name: ProgramName,
        keyspace: &mut Keyspace<'_>,
    ) -> core::result::Result<(Loaded, usize), Stop> {
        const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
        let key_count = |not_a_number: Error| match wire::resp::integer(args.at(2)).ok_or(not_a_number)? {
            ..0 => Err(Error::new("ERR Number of keys can't be negative")),
            count if count as usize > args.len() - 3 => {
                Err("ERR Number of keys can't be greater than number of args".into())
            }
            count => Ok(count as usize),
        };
        let sha = match name {
            ProgramName::Body => scripting::sha(args.at(1)),
            ProgramName::Sha => parse_sha(args.at(1)).ok_or(NO_SCRIPT)?,
            ProgramName::Function => {
                let (library, index) =
                    keyspace.programs().function(args.at(1)).ok_or("ERR Function not found")?;
                return Ok((
                    Loaded::Function(library, index),
                    key_count("ERR Bad number of keys provided".into())?,
                ));
            }
        };
        let key_count = key_count(Error::NOT_AN_INTEGER)?;
        let now_us = keyspace.now.micros();
        let script = match keyspace.programs().use_script(&sha, now_us) {
            Some(script) => script,
            None if name == ProgramName::Sha => return Err(NO_SCRIPT.into()),
            None if self.scope.is_some() => return Err(Stop::Retry(Retry::NewScript)),
            None => keyspace
                .programs()
                .compile_script(args.at(1))
                .inspect(|script| keyspace.cache_script(script))?,
        };
        Ok((Loaded::Script(script), key_count))
    }

    /// Rolls back a script that was stopped from outside while it ran on a pool thread, and returns its error.
    fn abandon(&self, location: &str, keyspace: &mut Keyspace<'_>) -> String {
        let control = self.control.expect("a script on a core is interrupted only for a retry");
        let reason = control.reason_to_end().expect("the script was interrupted");
        control.acknowledge();
        format!("{reason}{} {location}", roll_back(keyspace))
    }
}

/// Rolls back a script on a pool thread. If that is impossible, returns a sentence to append to the script's error.
fn roll_back(keyspace: &mut Keyspace<'_>) -> &'static str {
    if keyspace.roll_back() {
        ""
    } else {
        " Its changes are kept, because it has flushed or swapped a database."
    }
}

struct ScriptHost<'h, 'e, 'k> {
    environment: &'h mut Environment<'e>,
    keyspace: &'h mut Keyspace<'k>,
    /// The request that has started the script.
    request: &'h Request<'h>,
    /// The declared keys, while [`count_undeclared`](Self::count_undeclared) watches the script.
    declared: Option<&'h [&'h [u8]]>,
    database: u8,
    is_read_only: bool,
    /// As in Redis, a script that has begun to write is not stopped halfway by the memory limit.
    ignores_memory_limit: bool,
    retry: Option<Retry>,
}

impl ScriptHost<'_, '_, '_> {
    fn interrupt(&mut self, retry: Retry) -> Interrupt {
        self.retry = Some(retry);
        Interrupt
    }

    /// Charges `instructions` to the budget. On a core, it interrupts the script when the budget is used up. On a pool thread, it
    /// interrupts the script only if the script has been killed or must otherwise end.
    fn spend(&mut self, instructions: u64) -> core::result::Result<(), Interrupt> {
        match (self.environment.control, self.environment.budget.checked_sub(instructions)) {
            (Some(control), _) => control.reason_to_end().map_or(Ok(()), |_| Err(Interrupt)),
            (None, Some(left)) => {
                self.environment.budget = left;
                Ok(())
            }
            (None, None) => Err(self.interrupt(Retry::OnThread)),
        }
    }

    /// Fails if scripts must not make this call.
    fn check(&mut self, command: &Command, words: &[&[u8]]) -> Result {
        if command.has(NOSCRIPT) {
            return Err(NOT_FROM_SCRIPT);
        }
        if let Some(user) = self.environment.user {
            self.check_permission(user, command, words)?;
        }
        if self.is_read_only && command.has(WRITE | MAY_REPLICATE) {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        let Environment { limits, admission, .. } = self.environment;
        let longest = words.iter().map(|word| word.len()).max().unwrap_or(0);
        if longest > limits.key_max && command.keys_of(words).any(|key| key.len() > limits.key_max) {
            return Err(Error::key_too_long(limits.key_max));
        }
        if longest > limits.value_max {
            return Err(Error::VALUE_TOO_LONG);
        }
        if let Some(share) = limits.md5_share {
            command.keys_of(words).try_for_each(|key| share.check(key))?;
        }
        let is_on_other_node = self.keyspace.has_other_nodes
            && self.environment.scope.is_none()
            && !command.keys_of(words).all(|key| self.keyspace.owns(key));
        if is_on_other_node || !self.keyspace.serves_keys(command.keys_of(words)) {
            return Err("ERR Script attempted to access a non local key in a cluster node".into());
        }
        if command.has(WRITE) {
            admission.check(command.has(DENYOOM) && !self.ignores_memory_limit)?;
            self.ignores_memory_limit = true;
        }
        Ok(())
    }

    fn check_permission(&mut self, user: &User, command: &Command, words: &[&[u8]]) -> Result {
        let Err(denial) = permissions::check(user, command, words) else {
            return permissions::check_sort_patterns(user, command, words);
        };
        let error = denial.error("ERR ACL failure in script:");
        let denials = &mut self.environment.stats.script_denials;
        if denials.len() < DENIALS_MAX {
            denials.push((self.request.reply_to.conn, denial));
        }
        Err(error)
    }

    /// Counts the script for the planner, once, if it would need all cores of a spread node.
    fn count_undeclared(&mut self, command: &Command, words: &[&[u8]]) {
        if let Some(declared) = self.declared
            && command.keys_of(words).any(|key| {
                !declared.contains(&key)
                    && declared.first().is_none_or(|first| Slot::of(key) != Slot::of(first))
            })
        {
            self.declared = None;
            self.environment.stats.work.undeclared += 1;
        }
    }

    /// Interrupts the script if the command cannot run in this attempt, for example because it needs an undeclared key or a pool thread.
    fn prepare(&mut self, command: &Command, words: &[&[u8]]) -> core::result::Result<(), Interrupt> {
        if let Some(is_available) = self.environment.scope
            && (command.needs_stores(words) || !command.keys_of(words).all(is_available))
        {
            return Err(self.interrupt(Retry::UndeclaredKey));
        }
        match self.environment.control {
            None if command.has(IRREVERSIBLE) => return Err(self.interrupt(Retry::OnThread)),
            Some(control) if command.has(WRITE) => {
                control.begin_write();
                self.spend(0)?;
                if command.has(IRREVERSIBLE) {
                    self.keyspace.commit();
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn execute(&mut self, command: &'static Command, words: &[&[u8]], format: ReplyFormat) -> Result {
        let Environment { limits, names, call_reply, .. } = &mut *self.environment;
        let request = Request { command, words, blob: None, database: self.database, ..*self.request };
        Reply::write(call_reply, format, |reply| match command.handler {
            Handler::Server(parse) => match parse(request.args(limits, None))? {
                ServerCommand::Select(database) => {
                    self.database = database;
                    reply.ok();
                    Ok(())
                }
                ServerCommand::Query(Query::Info(sections)) => {
                    reply.resp().verbatim(*b"txt", info::for_script(&sections)?.as_bytes());
                    Ok(())
                }
                other => write_stateless(&other, names, self.keyspace.now, reply),
            },
            _ => call(&request, limits, None, self.keyspace, reply),
        })
    }

    fn refuse(&mut self, command: Option<&Command>, error: Error, format: ReplyFormat) {
        // INFO subtracts the refused calls from all calls.
        command.inspect(|command| self.environment.stats.command_called(command));
        self.environment.stats.refused(command, &error);
        let _ = Reply::write(self.environment.call_reply, format, |_| Err(error));
    }
}

fn resolve(names: &CommandNames, words: &[&[u8]]) -> Result<&'static Command> {
    let command = names.find(words[0]).ok_or(UNKNOWN_COMMAND)?;
    table::resolve(command, words).map_err(|_| match words {
        _ if table::row_of(command, words).is_some() => WRONG_ARITY,
        // The subcommands that only Redis has, such as CLUSTER RESET, concern the server.
        [name, subcommand, ..]
            if acl_rules::is_known(&[*name, subcommand].join(&b'|').to_ascii_lowercase()) =>
        {
            NOT_FROM_SCRIPT
        }
        _ => UNKNOWN_COMMAND,
    })
}

impl Host for ScriptHost<'_, '_, '_> {
    fn call(&mut self, words: &[&[u8]], version: Version) -> core::result::Result<&[u8], Interrupt> {
        let format = if version == Version::Three { ReplyFormat::Resp3 } else { ReplyFormat::Resp2 };
        self.environment.call_reply.truncate(Mark::default());
        match resolve(self.environment.names, words).map(|command| (command, self.check(command, words))) {
            Err(error) => self.refuse(self.environment.names.find(words[0]), error, format),
            Ok((command, Err(error))) => self.refuse(Some(command), error, format),
            Ok((command, Ok(()))) => {
                self.prepare(command, words)?;
                self.count_undeclared(command, words);
                self.environment.stats.command_called(command);
                if self.keyspace.events().is_monitored() && command.is_shown_to_monitors() {
                    let now = self.keyspace.now;
                    self.keyspace.events().monitor(now, self.database, "lua", words);
                }
                if let Err(error) = self.execute(command, words, format) {
                    self.environment.stats.failed(command, &error);
                }
            }
        }
        let bytes =
            words.iter().map(|word| word.len()).sum::<usize>() + self.environment.call_reply.charged_len();
        self.spend(CALL_COST + (bytes / BYTES_PER_INSTRUCTION) as u64)?;
        self.environment.call_reply.make_contiguous();
        Ok(&self.environment.call_reply.bytes)
    }

    fn tick(&mut self) -> core::result::Result<(), Interrupt> {
        self.spend(TICK_INSTRUCTIONS.into())
    }

    fn is_permitted(&mut self, words: &[&[u8]]) -> core::result::Result<bool, &'static str> {
        let command = self.environment.names.find(words[0]).and_then(|command| table::row_of(command, words));
        let command = command.ok_or("Invalid command passed to redis.acl_check_cmd()")?;
        if !command.takes(words.len()) {
            return Err("Wrong number of args for redis.acl_check_cmd()");
        }
        Ok(self.environment.user.is_none_or(|user| permissions::check(user, command, words).is_ok()))
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        /// `redis.LOG_NOTICE`, the lowest level that Redis logs by default.
        const NOTICE: u8 = 2;
        const LINE_MAX: usize = 1024;
        if let Some(warn) = self.environment.warn.filter(|_| level >= NOTICE) {
            warn(&format!(
                "a script logs: {}",
                String::from_utf8_lossy(&text[..text.len().min(LINE_MAX)]).escape_debug()
            ));
        }
    }

    fn random_seed(&mut self) -> u64 {
        self.keyspace.random().next_u64()
    }
}
