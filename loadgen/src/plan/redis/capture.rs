//! Turns the output of `MONITOR` into requests that can be sent to any server.
//!
//! A capture cannot be sent line by line. It contains the commands that scripts called, but often not the scripts themselves. It shows when
//! a blocking command began, but not when it returned. The transactions of different clients are interleaved, and some commands would
//! reconfigure the server. This module resolves all of that before the run, so that the client only copies bytes.

use super::Shape;
use super::acknowledgements::BlockedWorkers;
use super::monitor_line::{self, MonitorLine};
use super::scripts::{Scripts, digest, is_script_call};
use super::words::{UNPAIRED, Words, has_keyword, is_among, name_of};
use crate::options::text_file::{normalize_text, read_bytes_up_to};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use wire::resp::{Version, Writer};

/// The capture is held in memory, where it needs about three times its size while it is parsed.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Each name has a histogram of about 150 KiB. Requests with further names are reported together.
const NAMES_MAX: usize = 200;
/// These commands set up a connection, administer the server, erase it, or depend on other servers.
const SKIPPED: &str = "AUTH HELLO SELECT RESET CLIENT READONLY READWRITE ASKING ACL CONFIG CLUSTER DEBUG MODULE SCRIPT \
    FUNCTION SHUTDOWN SAVE BGSAVE BGREWRITEAOF FLUSHALL FLUSHDB SWAPDB REPLICAOF SLAVEOF FAILOVER MIGRATE WAIT WAITAOF";
const BLOCKING: &str = "BLPOP BRPOP BRPOPLPUSH BLMOVE BLMPOP BZPOPMIN BZPOPMAX BZMPOP";
/// Replaces a script whose source is unknown. Its arguments are the commands that the script called, each preceded by its length.
pub(super) const STAND_IN: &str = "local at = 1 while at <= #ARGV do local last = at + ARGV[at] \
    redis.call(unpack(ARGV, at + 1, last)) at = last + 1 end return 1";

#[derive(Debug, Default)]
pub(crate) struct Capture {
    /// The requests in the order in which they are sent. There is at least one.
    pub(crate) requests: Vec<CapturedRequest>,
    /// The encoded commands of all requests.
    pub(crate) bytes: Vec<u8>,
    pub(super) names: Vec<String>,
    pub(crate) clients: u32,
    /// The databases to select. This is empty if the target's URL names the database.
    pub(super) databases: BTreeSet<u32>,
    /// The multiple of the captured speed, or `None` if the replay ignores the captured times.
    pub(crate) speed: Option<f64>,
    /// How often each command or kind of line was left out.
    pub(crate) skipped: BTreeMap<String, u64>,
    /// The number of script calls that were replaced by [`STAND_IN`].
    pub(crate) stand_ins: u64,
}

#[derive(Debug)]
pub(crate) struct CapturedRequest {
    /// The time since the first request.
    pub(crate) offset: Duration,
    /// Clients are numbered in the order of their first requests.
    pub(crate) client: u32,
    /// The database to select first, or `None` if the target's URL names the database.
    pub(crate) database: Option<u32>,
    pub(crate) bytes: Range<usize>,
    pub(crate) shape: Shape,
}

impl Capture {
    /// Reads a capture, and adds the scripts that it needs to `scripts`. `database` replaces the capture's only database.
    pub(super) fn read(file: &Path, scripts: &mut Scripts, database: Option<u32>) -> Result<Self, String> {
        Self::parse(read_bytes_up_to(file, FILE_BYTES_MAX)?, scripts, database)
    }

    pub(super) fn parse(text: Vec<u8>, scripts: &mut Scripts, database: Option<u32>) -> Result<Self, String> {
        if text.starts_with(b"\x1f\x8b") {
            return Err("the file is compressed: unpack it with gunzip".to_owned());
        }
        let text = normalize_text(text)?;
        let mut builder = Builder {
            capture: Self::default(),
            scripts,
            clients: BTreeMap::new(),
            workers: BlockedWorkers::default(),
            time: Duration::ZERO,
        };
        builder.read(&text)?;
        let mut capture = builder.finish();
        let Some(start) = capture.requests.first().map(|request| request.offset) else {
            return Err(
                "it has no command to replay: save the output of `redis-cli monitor` unchanged".to_owned()
            );
        };
        capture.requests.iter_mut().for_each(|request| request.offset -= start);
        match (database, capture.databases.len()) {
            (None, _) => {}
            (Some(_), 1) => {
                capture.databases.clear();
                capture.requests.iter_mut().for_each(|request| request.database = None);
            }
            (Some(_), count) => {
                return Err(format!("it uses {count} databases, so the target must not name one"));
            }
        }
        Ok(capture)
    }

    /// Returns the time from the first request to the last.
    pub(crate) fn length(&self) -> Duration {
        self.requests.last().map_or(Duration::ZERO, |request| request.offset)
    }

    fn skip(&mut self, what: &str) {
        *self.skipped.entry(what.to_owned()).or_default() += 1;
    }

    fn name_index(&mut self, name: &str) -> usize {
        let find = |names: &[String], name: &str| names.iter().position(|known| known == name);
        let is_full = self.names.len() >= NAMES_MAX && find(&self.names, name).is_none();
        let name = if is_full { "others" } else { name };
        find(&self.names, name).unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.names.len() - 1
        })
    }
}

struct Command {
    /// The name in reports.
    name: String,
    database: u32,
    words: Words,
}

impl Command {
    fn new(text: &str, database: u32) -> Self {
        Self { name: text.to_owned(), database, words: text.split(' ').map(Vec::from).collect() }
    }
}

#[derive(Default)]
struct Client {
    /// Assigned at the first request that is not skipped.
    number: Option<u32>,
    /// The commands since `MULTI`, inclusive.
    transaction: Vec<Command>,
    held: Option<Held>,
}

/// A command whose treatment depends on the client's next command.
enum Held {
    /// A blocking command had returned by the time of the client's next command, so it is replayed at that time, unless another client
    /// acknowledges its job earlier.
    Blocking(Command),
    /// An `EVALSHA` that called no command, with its digest and time. If the client loads the script next, the reply was `NOSCRIPT`.
    IdleScript(Command, String, Duration),
}

struct Builder<'a> {
    capture: Capture,
    scripts: &'a mut Scripts,
    clients: BTreeMap<&'a [u8], Client>,
    workers: BlockedWorkers<'a>,
    /// The latest time so far. The server's clock may have been set back during the capture.
    time: Duration,
}

impl<'a> Builder<'a> {
    fn read(&mut self, text: &'a [u8]) -> Result<(), String> {
        // The latest command of a client, and the commands that it called if it is a script.
        let mut current: Option<(MonitorLine<'a>, Vec<Words>)> = None;
        // A damaged line is an error only if a command follows it. Otherwise, the capture was interrupted there.
        let mut damage = None;
        for (index, line) in text.split_inclusive(|byte| *byte == b'\n').enumerate() {
            let is_cut_between_arguments = line.ends_with(b"\" ");
            match monitor_line::parse(line) {
                Ok(None) if matches!(line.trim_ascii(), b"" | b"OK" | b"+OK") => {}
                Ok(None) => self.capture.skip("other text"),
                _ if damage.is_some() => return Err(damage.unwrap_or_default()),
                Err(why) => damage = Some(format!("line {} is not a line of MONITOR: {why}", index + 1)),
                Ok(Some(_)) if is_cut_between_arguments => self.capture.skip("truncated last line"),
                Ok(Some(line)) if line.client == b"lua" => match &mut current {
                    Some((caller, calls)) if is_script_call(&name_of(&caller.words)) => {
                        calls.push(line.words)
                    }
                    _ => self.capture.skip("lua line without a script"),
                },
                Ok(Some(line)) => {
                    if let Some((line, calls)) = current.replace((line, Vec::new())) {
                        self.add(line, calls);
                    }
                }
            }
        }
        if let Some((line, calls)) = current {
            self.add(line, calls);
        }
        if damage.is_some() {
            self.capture.skip("truncated last line");
        }
        Ok(())
    }

    fn add(&mut self, line: MonitorLine<'a>, calls: Vec<Words>) {
        self.time = self.time.max(line.time);
        let mut client = self.clients.remove(line.client).unwrap_or_default();
        let command = Command { name: name_of(&line.words), database: line.database, words: line.words };
        let loaded = self.learn_script(&command);
        match client.held.take() {
            Some(Held::IdleScript(_, digest, _)) if loaded.as_ref() == Some(&digest) => {
                self.capture.skip("EVALSHA before its script was loaded");
            }
            held => self.release(line.client, &mut client, held),
        }
        for words in calls.iter().chain([&command.words]) {
            self.release_acknowledged(&mut client, command.database, words);
        }
        self.add_command(&mut client, command, calls);
        if let Some(Held::Blocking(command)) = &client.held {
            self.workers.insert(line.client, command.database, &command.words);
        }
        self.clients.insert(line.client, client);
    }

    /// Releases the blocking commands whose jobs `client` may acknowledge with `words`. They become requests of `client`, because a server
    /// keeps the order only within a connection.
    fn release_acknowledged(&mut self, client: &mut Client, database: u32, words: &[Vec<u8>]) {
        for address in self.workers.acknowledged_by(database, words) {
            let held = self.clients.get_mut(address).and_then(|worker| worker.held.take());
            self.release(address, client, held);
        }
    }

    /// If the command contains a script or a library, records it and returns its digest.
    fn learn_script(&mut self, Command { name, words, .. }: &Command) -> Option<String> {
        match name.as_str() {
            // `EVAL` loads its script by itself. Preloading every such script would be slow if a client generates them.
            "EVAL" | "EVAL_RO" => Some(self.scripts.add_evaluated(words.get(1)?)),
            "SCRIPT" | "FUNCTION" if has_keyword(words, 1, "LOAD") => {
                Some(self.scripts.add(words[2..].last()?))
            }
            _ => None,
        }
    }

    fn add_command(&mut self, client: &mut Client, mut command: Command, calls: Vec<Words>) {
        let (name, is_in_transaction) = (command.name.clone(), !client.transaction.is_empty());
        match name.as_str() {
            name if is_among(name, SKIPPED) || is_among(name, UNPAIRED) => self.capture.skip(name),
            "MULTI" => {
                // All clients of a Unix socket have the same address, so their transactions can appear to be nested.
                for command in core::mem::replace(&mut client.transaction, vec![command]).into_iter().skip(1)
                {
                    self.push_alone(client, command);
                }
            }
            "EXEC" | "DISCARD" if is_in_transaction => {
                let mut commands = core::mem::take(&mut client.transaction);
                commands.push(Command { database: commands[0].database, ..command });
                let mut names: Vec<&str> = commands.iter().map(|command| command.name.as_str()).collect();
                names.dedup();
                self.push(client, &names.join(" "), &commands, self.time);
            }
            "EXEC" | "DISCARD" => self.capture.skip("incomplete transaction"),
            "EVALSHA" | "EVALSHA_RO" if calls.is_empty() && !is_in_transaction => {
                let digest = script_name(&command.words).to_ascii_lowercase();
                client.held = Some(Held::IdleScript(command, digest, self.time));
            }
            name => {
                if is_script_call(name) {
                    self.resolve_script(&mut command, calls);
                }
                if is_in_transaction {
                    client.transaction.push(command);
                } else if is_among(name, BLOCKING) || remove_block_option(&mut command) {
                    client.held = Some(Held::Blocking(command));
                } else {
                    self.push_alone(client, command);
                }
            }
        }
    }

    /// Adds the command that was held for the client at `address` to the requests of `client`.
    fn release(&mut self, address: &[u8], client: &mut Client, held: Option<Held>) {
        match held {
            Some(Held::Blocking(command)) => {
                self.workers.remove(address, command.database, &command.words);
                self.push_alone(client, command);
            }
            Some(Held::IdleScript(mut command, _, time)) => {
                self.resolve_script(&mut command, Vec::new());
                self.push(client, &command.name.clone(), &[command], time);
            }
            None => {}
        }
    }

    /// Adds the script to the command's name. If the script's source is unknown, the command becomes a call of [`STAND_IN`].
    fn resolve_script(&mut self, command: &mut Command, calls: Vec<Words>) {
        let Some(script) = command.words.get(1) else { return };
        let (is_known, name) = match command.name.as_str() {
            "EVAL" | "EVAL_RO" => (true, digest(script)[..8].to_owned()),
            "FCALL" | "FCALL_RO" => (self.scripts.has_function(script), script_name(&command.words)),
            _ => {
                let digest = script_name(&command.words).to_ascii_lowercase();
                (self.scripts.require(&digest), digest.chars().take(8).collect())
            }
        };
        command.name = format!("{} {name}", command.name);
        if is_known {
            return;
        }
        self.capture.stand_ins += 1;
        let count = command.words.get(2).and_then(|count| str::from_utf8(count).ok()?.parse().ok());
        let keys: Words = command.words.drain(..).skip(3).take(count.unwrap_or(0)).collect();
        let digest = self.scripts.add(STAND_IN.as_bytes());
        command.words = ["EVALSHA".to_owned(), digest, keys.len().to_string()].map(Vec::from).into();
        command.words.extend(keys);
        for call in calls {
            if is_among(&name_of(&call), "FLUSHALL FLUSHDB SWAPDB") {
                self.capture.skip(&name_of(&call));
                continue;
            }
            command.words.push(call.len().to_string().into_bytes());
            command.words.extend(call);
        }
    }

    /// Adds a request with one command. A blocking command is put into a transaction, where it returns at once.
    fn push_alone(&mut self, client: &mut Client, command: Command) {
        let (name, database) = (command.name.clone(), command.database);
        if is_among(&name, BLOCKING) {
            let commands = [Command::new("MULTI", database), command, Command::new("EXEC", database)];
            self.push(client, &name, &commands, self.time);
        } else {
            self.push(client, &name, &[command], self.time);
        }
    }

    fn push(&mut self, client: &mut Client, name: &str, commands: &[Command], time: Duration) {
        let capture = &mut self.capture;
        let name = capture.name_index(name);
        let mut shape = Shape { name, commands: 0, script_calls: 0, has_transaction: commands.len() > 1 };
        let start = capture.bytes.len();
        let mut writer = Writer::new(&mut capture.bytes, Version::Two);
        let mut selected = commands[0].database;
        for command in commands {
            let select = (command.database != selected)
                .then(|| Command::new(&format!("SELECT {}", command.database), selected));
            selected = command.database;
            capture.databases.insert(selected);
            for Command { words, .. } in select.iter().chain([command]) {
                writer.array(words.len());
                words.iter().for_each(|word| writer.bulk(word));
                shape.commands += 1;
                shape.script_calls += u32::from(is_script_call(&name_of(words)));
            }
        }
        let client = *client.number.get_or_insert_with(|| {
            capture.clients += 1;
            capture.clients - 1
        });
        let (database, bytes) = (Some(commands[0].database), start..capture.bytes.len());
        capture.requests.push(CapturedRequest { offset: time, client, database, bytes, shape });
    }

    fn finish(mut self) -> Capture {
        for (address, mut client) in core::mem::take(&mut self.clients) {
            let held = client.held.take();
            self.release(address, &mut client, held);
            if !client.transaction.is_empty() {
                self.capture.skip("incomplete transaction");
            }
        }
        self.capture.requests.sort_by_key(|request| request.offset);
        self.capture
    }
}

/// Returns the digest or function name in a script call.
fn script_name(words: &[Vec<u8>]) -> String {
    words.get(1).map(|name| name.escape_ascii().to_string()).unwrap_or_default()
}

/// Removes `BLOCK milliseconds` from `XREAD` or `XREADGROUP`. Returns whether the command had this option.
fn remove_block_option(Command { name, words, .. }: &mut Command) -> bool {
    let mut at = 1;
    while is_among(name, "XREAD XREADGROUP") && at + 1 < words.len() && !has_keyword(words, at, "STREAMS") {
        if has_keyword(words, at, "BLOCK") {
            words.drain(at..at + 2);
            return true;
        }
        // The names of the group and the consumer could look like options.
        at += if has_keyword(words, at, "GROUP") { 3 } else { 1 };
    }
    false
}
