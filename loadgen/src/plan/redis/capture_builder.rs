//! Groups the lines of a capture into requests: it collects transactions, resolves scripts, and moves blocking commands.

use super::Shape;
use super::blocking::{BLOCKING, BlockedClients, remove_block_option, timeout_of};
use super::capture::{Capture, CapturedRequest};
use super::monitor_line::{self, MonitorLine};
use super::ordering::{Footprint, link};
use super::scripts::{Scripts, calls_commands, digest, is_script_call};
use super::words::{UNPAIRED, Words, has_keyword, is_among, name_of, number};
use std::collections::BTreeMap;
use std::time::Duration;
use wire::resp::{Version, Writer};

/// These commands set up a connection, administer the server, erase it, or depend on other servers.
const SKIPPED: &str = "AUTH HELLO SELECT RESET CLIENT READONLY READWRITE ASKING ACL CONFIG CLUSTER DEBUG MODULE SCRIPT \
    FUNCTION SHUTDOWN SAVE BGSAVE BGREWRITEAOF FLUSHALL FLUSHDB SWAPDB REPLICAOF SLAVEOF FAILOVER MIGRATE WAIT WAITAOF";
/// Replaces a script whose source is unknown. Its arguments are the commands that the script called, each preceded by its length.
/// The script may have caught an error, so the remaining commands run before the first error is returned.
pub(super) const STAND_IN: &str = "local at, failure = 1 while at <= #ARGV do local last = at + ARGV[at] \
    local reply = redis.pcall(unpack(ARGV, at + 1, last)) \
    if type(reply) == 'table' and reply.err then failure = failure or reply end \
    at = last + 1 end return failure or 1";

/// Returns the requests of `text`, with Unix times as their offsets.
pub(super) fn build(text: &[u8], scripts: &mut Scripts) -> Result<Capture, String> {
    let mut builder = Builder {
        capture: Capture::default(),
        scripts,
        clients: BTreeMap::new(),
        blocked: BlockedClients::default(),
        drafts: Vec::new(),
        next_rank: 0,
        has_lua_lines: text.windows(7).any(|window| window == b" lua] \""),
        time: Duration::ZERO,
    };
    builder.read(text)?;
    Ok(builder.finish())
}

struct Command {
    /// The name in reports.
    name: String,
    database: u32,
    words: Words,
    /// The commands that a script called.
    calls: Vec<Command>,
}

impl Command {
    fn new(text: &str, database: u32) -> Self {
        Self {
            name: text.to_owned(),
            database,
            words: text.split(' ').map(Vec::from).collect(),
            calls: Vec::new(),
        }
    }

    fn of_line(line: MonitorLine<'_>, calls: Vec<Self>) -> Self {
        Self { name: name_of(&line.words), database: line.database, words: line.words, calls }
    }
}

#[derive(Default)]
struct Client {
    /// Assigned at the first request that is not skipped.
    number: Option<u32>,
    /// The commands since `MULTI`, inclusive.
    transaction: Vec<Command>,
    /// An `EVALSHA` that called no command, with its digest and time. If the client loads the script next, the reply was `NOSCRIPT`.
    idle_script: Option<(Command, String, Duration)>,
    /// The index of the latest request's draft, if that request may have blocked.
    blocking: Option<usize>,
    /// All clients of a Unix socket have the same address, so their commands appear to come from one client.
    is_shared: bool,
}

/// A request whose position may still change.
struct Draft {
    request: CapturedRequest,
    /// Orders the requests that have the same time.
    rank: u64,
    footprint: Footprint,
    is_woken: bool,
}

struct Builder<'a> {
    capture: Capture,
    scripts: &'a mut Scripts,
    clients: BTreeMap<&'a [u8], Client>,
    blocked: BlockedClients,
    drafts: Vec<Draft>,
    next_rank: u64,
    /// Whether the capture shows the commands of scripts. A user may have filtered them out.
    has_lua_lines: bool,
    /// The latest time so far. The server's clock may have been set back during the capture.
    time: Duration,
}

impl<'a> Builder<'a> {
    fn read(&mut self, text: &'a [u8]) -> Result<(), String> {
        // The latest command of a client, and the commands that it called if it is a script.
        let mut current: Option<(MonitorLine<'a>, Vec<Command>)> = None;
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
                        calls.push(Command::of_line(line, Vec::new()))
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

    fn add(&mut self, line: MonitorLine<'a>, calls: Vec<Command>) {
        self.time = self.time.max(line.time);
        let address = line.client;
        let mut client = self.clients.remove(address).unwrap_or_default();
        client.is_shared = address.starts_with(b"unix:") || address.starts_with(b"/");
        if let (Some(draft), false) = (client.blocking.take(), client.is_shared) {
            self.blocked.remove(draft);
        }
        let command = Command::of_line(line, calls);
        let loaded = self.learn_script(&command);
        if client.idle_script.take_if(|(_, digest, _)| loaded.as_ref() == Some(digest)).is_some() {
            self.capture.skip("EVALSHA before its script was loaded");
        }
        self.release_idle_script(&mut client);
        self.add_command(&mut client, command);
        self.clients.insert(address, client);
    }

    /// If the command contains a script or a library, records it and returns its digest.
    fn learn_script(&mut self, Command { name, words, .. }: &Command) -> Option<String> {
        match name.as_str() {
            // `EVAL` loads its script by itself. Preloading every such script would be slow if a client generates them.
            "EVAL" | "EVAL_RO" => Some(self.scripts.add_evaluated(words.get(1)?)),
            "SCRIPT" | "FUNCTION" if has_keyword(words, 1, "LOAD") => {
                Some(self.scripts.add_loaded(words[2..].last()?))
            }
            "FUNCTION" if has_keyword(words, 1, "RESTORE") => {
                self.capture.divergences.add("skipped FUNCTION RESTORE");
                None
            }
            _ => None,
        }
    }

    fn add_command(&mut self, client: &mut Client, mut command: Command) {
        let (name, is_in_transaction) = (command.name.clone(), !client.transaction.is_empty());
        match name.as_str() {
            "RESET" | "QUIT" => {
                self.dissolve_transaction(client);
                self.capture.skip(&name);
            }
            name if is_among(name, SKIPPED) || is_among(name, UNPAIRED) => self.capture.skip(name),
            "MULTI" => {
                self.dissolve_transaction(client);
                client.transaction.push(command);
            }
            "DISCARD" if client.is_shared => {
                self.dissolve_transaction(client);
                self.capture.skip(&name);
            }
            "EXEC" | "DISCARD" if is_in_transaction => {
                let mut commands = core::mem::take(&mut client.transaction);
                commands.push(Command { database: commands[0].database, ..command });
                let mut names: Vec<&str> = commands.iter().map(|command| command.name.as_str()).collect();
                names.dedup();
                self.push(client, &names.join(" "), &commands, self.time);
            }
            "EXEC" | "DISCARD" => self.capture.skip("incomplete transaction"),
            "EVALSHA" | "EVALSHA_RO" if command.calls.is_empty() && !is_in_transaction => {
                let digest = script_name(&command.words).to_ascii_lowercase();
                client.idle_script = Some((command, digest, self.time));
            }
            // A `WATCH` within a transaction comes from another client of a Unix socket.
            "WATCH" => self.push_alone(client, command),
            name => {
                if is_script_call(name) {
                    self.resolve_script(&mut command);
                }
                if is_in_transaction {
                    client.transaction.push(command);
                } else {
                    self.push_alone(client, command);
                }
            }
        }
    }

    /// Ends a transaction that has no `EXEC`. `MONITOR` shows only commands that have run, so those since `MULTI` are still replayed.
    fn dissolve_transaction(&mut self, client: &mut Client) {
        for command in core::mem::take(&mut client.transaction).into_iter().skip(1) {
            self.push_alone(client, command);
        }
    }

    fn release_idle_script(&mut self, client: &mut Client) {
        if let Some((mut command, _, time)) = client.idle_script.take() {
            self.resolve_script(&mut command);
            self.push(client, &command.name.clone(), &[command], time);
        }
    }

    /// Adds the script to the command's name. If the script's source is unknown, the command becomes a call of [`STAND_IN`].
    fn resolve_script(&mut self, command: &mut Command) {
        let Some(script) = command.words.get(1) else { return };
        let (source, name) = match command.name.as_str() {
            "EVAL" | "EVAL_RO" => (Some(script), digest(script)[..8].to_owned()),
            "FCALL" | "FCALL_RO" => (self.scripts.library_of(script), script_name(&command.words)),
            _ => {
                let digest = script_name(&command.words).to_ascii_lowercase();
                (self.scripts.require(&digest), digest.chars().take(8).collect())
            }
        };
        // A call that failed with `NOSCRIPT` would succeed in the replay, and its retry would then write a second time.
        let has_failed = self.has_lua_lines
            && command.calls.is_empty()
            && command.name == "EVALSHA"
            && source.is_some_and(|source| calls_commands(source));
        command.name = format!("{} {name}", command.name);
        if let (Some(source), false) = (source, has_failed) {
            let calls = command.calls.iter().map(|call| call.name.as_str());
            self.capture.divergences.on_real_script(
                &command.name,
                source,
                self.has_lua_lines.then_some(calls),
            );
            return;
        }
        self.capture.stand_ins += u64::from(source.is_none());
        if !self.has_lua_lines {
            self.capture.divergences.add("skipped an unknown script, of which the capture has no lua lines");
        }
        let count = number(&command.words, 2);
        let keys: Words = command.words.drain(..).skip(3).take(count.unwrap_or(0)).collect();
        let digest = self.scripts.add(STAND_IN.as_bytes());
        command.words = ["EVALSHA".to_owned(), digest, keys.len().to_string()].map(Vec::from).into();
        command.words.extend(keys);
        for call in &command.calls {
            if is_among(&call.name, "FLUSHALL FLUSHDB SWAPDB") {
                self.capture.skip(&call.name);
                continue;
            }
            command.words.push(call.words.len().to_string().into_bytes());
            command.words.extend_from_slice(&call.words);
        }
    }

    /// Adds a request with one command. A blocking command is put into a transaction, where it returns at once.
    fn push_alone(&mut self, client: &mut Client, mut command: Command) {
        let (name, database) = (command.name.clone(), command.database);
        if let Some(timeout) =
            remove_block_option(&name, &mut command.words).or_else(|| timeout_of(&name, &command.words))
        {
            let deadline = (!timeout.is_zero()).then(|| self.time.saturating_add(timeout));
            self.blocked.block(
                self.drafts.len(),
                database,
                &command.words,
                deadline,
                &mut self.capture.divergences,
            );
            client.blocking = Some(self.drafts.len());
        }
        let commands = match name.as_str() {
            // The capture already shows the outcome of the transaction, so no write may abort it in the replay.
            "WATCH" => vec![command, Command::new("UNWATCH", database)],
            name if is_among(name, BLOCKING) => {
                vec![Command::new("MULTI", database), command, Command::new("EXEC", database)]
            }
            _ => vec![command],
        };
        self.push(client, &name, &commands, self.time);
    }

    /// Adds a request, and moves the blocking commands that it wakes directly behind it.
    fn push(&mut self, client: &mut Client, name: &str, commands: &[Command], time: Duration) {
        let mut footprint = Footprint::default();
        for command in commands {
            footprint.add_command(&command.words);
            command.calls.iter().for_each(|call| footprint.add_call(&call.name, &call.words));
            for Command { name, database, words, .. } in command.calls.iter().chain([command]) {
                self.capture.divergences.on_command(name, words);
                self.blocked.apply(*database, name, words);
            }
        }
        let request = self.encode(client, name, commands, time);
        self.drafts.push(Draft { request, rank: self.next_rank, footprint, is_woken: false });
        self.next_rank += 1;
        for woken in self.blocked.wake(time, &mut self.capture.divergences) {
            let draft = &mut self.drafts[woken];
            draft.request.offset = time;
            draft.rank = self.next_rank;
            draft.is_woken = true;
            self.next_rank += 1;
        }
    }

    fn encode(
        &mut self,
        client: &mut Client,
        name: &str,
        commands: &[Command],
        time: Duration,
    ) -> CapturedRequest {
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
        CapturedRequest { offset: time, client, database, bytes, predecessors: 0..0, shape }
    }

    fn finish(mut self) -> Capture {
        for mut client in core::mem::take(&mut self.clients).into_values() {
            self.release_idle_script(&mut client);
            if client.transaction.len() > 1 {
                self.capture.divergences.add("a transaction has no EXEC, so its commands are sent last");
            } else if !client.transaction.is_empty() {
                self.capture.skip("incomplete transaction");
            }
            self.dissolve_transaction(&mut client);
            if client.blocking.is_some_and(|draft| self.drafts[draft].is_woken) {
                self.capture.divergences.add("a blocked client is served, but may have disconnected");
            }
        }
        self.drafts.sort_unstable_by_key(|draft| (draft.request.offset, draft.rank));
        self.capture.predecessors =
            link(self.drafts.iter_mut().map(|draft| (&mut draft.request, &draft.footprint)));
        self.capture.requests = self.drafts.into_iter().map(|draft| draft.request).collect();
        self.capture
    }
}

/// Returns the digest or function name in a script call.
fn script_name(words: &[Vec<u8>]) -> String {
    words.get(1).map(|name| name.escape_ascii().to_string()).unwrap_or_default()
}
