//! Answers Redis clients and logs the progress while `dht serve` loads its data directory.
//!
//! As in Redis, the commands for setting up a connection (such as `HELLO` and `AUTH`) succeed, `INFO` reports `loading:1`, and all other
//! commands fail with `LOADING`. When loading ends, the open connections are handed over to the real server, but without their user,
//! protocol version, database, name and transaction. A connection that has set any of these is therefore closed instead, and its client
//! reconnects.

use cli::process::logs::{self, Level};
use dht::{AccessControl, Config, RenamedCommands};
use reactor::StandIn;
use std::time::Duration;
use wire::Outcome;
use wire::resp::{Limits, Reader, Version, Writer, integer};

/// The interval between progress messages in the log.
const LOG_EVERY: Duration = Duration::from_secs(3);

/// A request of more than this many bytes is not parsed. It gets the `LOADING` error, and its connection is closed.
const REQUEST_MAX: usize = 512 * 1024;

/// The Redis version that is reported during loading. It is the same version that the server reports once it is ready.
pub(super) const REDIS_VERSION: &str = "8.4.0";

/// The error reply during loading. It has Redis's exact wording, because some libraries compare the whole text.
const LOADING: &str = "LOADING Redis is loading the dataset in memory";
const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NOAUTH: &str = "NOAUTH Authentication required.";

/// The subcommands of `CLIENT` that client libraries send when they connect, and that do not affect later commands.
const IGNORED: [&[u8]; 4] = [b"SETINFO", b"MAINT_NOTIFICATIONS", b"NO-EVICT", b"NO-TOUCH"];

pub(super) struct Loading {
    users: AccessControl,
    renamed: RenamedCommands,
    databases: i64,
    /// Whether the node reports itself as a replica. This is true for every replicated node, because a node is never the leader while
    /// it loads its data.
    is_replica: bool,
    loaded_bytes: u64,
    /// When the next progress message is due, measured from the start of loading.
    log_at: Duration,
}

#[derive(Default)]
pub(super) struct Session {
    version: Version,
    is_authenticated: bool,
    /// Whether the client may have chosen a database or a name, or begun a transaction.
    has_state: bool,
}

impl Loading {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            is_replica: config.replication.is_some(),
            users: config.acl.clone(),
            databases: if config.nodes.is_empty() { config.settings.limits.databases.into() } else { 1 },
            renamed: config.renamed_commands.clone(),
            loaded_bytes: 0,
            log_at: Duration::ZERO,
        }
    }

    /// Writes the reply to a command, or returns its error. `name` is in upper case.
    fn execute(
        &self,
        session: &mut Session,
        name: &[u8],
        arguments: &[&[u8]],
        output: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        let mut writer = Writer::new(output, session.version);
        match (name, arguments) {
            (b"HELLO", _) => return self.hello(session, arguments, output),
            (b"AUTH", [password]) if !self.users.is_open() => {
                self.authenticate(session, b"default", password)?;
            }
            (b"AUTH", [user, password]) => self.authenticate(session, user, password)?,
            (b"QUIT", _) => {}
            _ if !self.is_allowed(session) => return Err(NOAUTH),
            (b"SELECT", [number]) => {
                let number = integer(number).filter(|number| (0..self.databases).contains(number));
                session.has_state |= number.ok_or("ERR DB index is out of range")? != 0;
            }
            (b"CLIENT", [action, _, ..]) if IGNORED.iter().any(|name| action.eq_ignore_ascii_case(name)) => {}
            (b"CLIENT", [action, _]) if action.eq_ignore_ascii_case(b"SETNAME") => session.has_state = true,
            // The commands that follow MULTI or WATCH must not run outside their transaction, even if loading ends meanwhile. Setting
            // `has_state` prevents that, because the connection is then closed when loading ends.
            (b"MULTI" | b"WATCH", _) => {
                session.has_state = true;
                return Err(LOADING);
            }
            (b"INFO", _) => {
                writer.verbatim(*b"txt", self.info().as_bytes());
                return Ok(());
            }
            _ => return Err(LOADING),
        }
        writer.ok();
        Ok(())
    }

    fn is_allowed(&self, session: &Session) -> bool {
        session.is_authenticated || self.users.is_open()
    }

    fn authenticate(&self, session: &mut Session, user: &[u8], password: &[u8]) -> Result<(), &'static str> {
        if !self.users.accepts(user, password) {
            // A replicated node cannot know yet that the login is wrong, because the data that it is loading may define more
            // users.
            return Err(if self.is_replica { LOADING } else { WRONGPASS });
        }
        session.is_authenticated = true;
        Ok(())
    }

    fn hello(
        &self,
        session: &mut Session,
        arguments: &[&[u8]],
        output: &mut Vec<u8>,
    ) -> Result<(), &'static str> {
        let (version, mut options) = match arguments {
            [] => (session.version, arguments),
            [b"2", options @ ..] => (Version::Two, options),
            [b"3", options @ ..] => (Version::Three, options),
            _ => return Err("NOPROTO unsupported protocol version"),
        };
        loop {
            options = match options {
                [] => break,
                [option, user, password, rest @ ..] if option.eq_ignore_ascii_case(b"AUTH") => {
                    self.authenticate(session, user, password)?;
                    rest
                }
                [option, _, rest @ ..] if option.eq_ignore_ascii_case(b"SETNAME") => {
                    session.has_state = true;
                    rest
                }
                _ => return Err("ERR Syntax error in HELLO option"),
            };
        }
        if !self.is_allowed(session) {
            return Err(NOAUTH);
        }
        session.version = version;
        write_hello(&mut Writer::new(output, version), if self.is_replica { "replica" } else { "master" });
        Ok(())
    }

    fn info(&self) -> String {
        format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\n\r\n\
             # Persistence\r\nloading:1\r\nasync_loading:0\r\nloading_loaded_bytes:{}\r\n\r\n\
             # Replication\r\nrole:{}\r\n",
            self.loaded_bytes,
            if self.is_replica { "slave" } else { "master" }
        )
    }
}

fn write_hello(writer: &mut Writer<'_>, role: &str) {
    let texts = [("server", "redis"), ("version", REDIS_VERSION), ("mode", "standalone"), ("role", role)];
    let numbers = [("proto", if writer.version() == Version::Three { 3 } else { 2 }), ("id", 0)];
    let write_texts = |writer: &mut Writer<'_>, pairs: &[(&str, &str)]| {
        for (name, text) in pairs {
            writer.bulk(name.as_bytes());
            writer.bulk(text.as_bytes());
        }
    };
    // The fields must be in the same order as in Redis, because some libraries read them by their position.
    writer.map(texts.len() + numbers.len() + 1);
    write_texts(writer, &texts[..2]);
    for (name, number) in numbers {
        writer.bulk(name.as_bytes());
        writer.integer(number);
    }
    write_texts(writer, &texts[2..]);
    writer.bulk(b"modules");
    writer.array(0);
}

impl StandIn for Loading {
    type Session = Session;

    fn on_progress(&mut self, elapsed: Duration, bytes: u64) {
        self.loaded_bytes = bytes;
        if elapsed >= self.log_at {
            self.log_at = elapsed + LOG_EVERY;
            let (mib, seconds) = (bytes >> 20, elapsed.as_secs());
            logs::say(Level::Info, &format!("loading the data directory: read {mib} MiB in {seconds} s"));
        }
    }

    fn on_bytes(&self, session: &mut Session, input: &mut Vec<u8>, output: &mut Vec<u8>) -> bool {
        let mut reader = Reader::new(Limits { request_max: REQUEST_MAX, ..Limits::default() });
        let mut position = 0;
        loop {
            let request = match reader.next(&input[position..]) {
                Outcome::Done { value, used } => {
                    position += used;
                    value
                }
                Outcome::Partial { .. } => break,
                Outcome::Fault(_) => {
                    Writer::new(output, session.version).error(LOADING);
                    return false;
                }
            };
            let Some(name) = request.get(0) else { continue };
            let name = self.renamed.translate(name).unwrap_or_default().to_ascii_uppercase();
            // Close the connection if the input looks like HTTP. Any web page can make a browser send an HTTP request to this port, and
            // the body of that request must never be executed as commands.
            if name == b"POST" || name == b"HOST:" {
                return false;
            }
            // Disconnect Sentinel clients, which makes them try their next address. They do not expect `LOADING`, because a real
            // Sentinel never loads data.
            if self.is_replica && matches!(&name[..], b"SENTINEL" | b"SUBSCRIBE" | b"PSUBSCRIBE") {
                return false;
            }
            let arguments: Vec<&[u8]> = request.arguments(1).collect();
            if let Err(error) = self.execute(session, &name, &arguments, output) {
                Writer::new(output, session.version).error(error);
            }
            if name == b"QUIT" {
                return false;
            }
        }
        input.drain(..position);
        true
    }

    fn can_hand_over(&self, session: &Session) -> bool {
        !session.has_state && !session.is_authenticated && session.version == Version::Two
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replicated_node_disconnects_sentinel_clients() {
        for (is_replica, expected) in [(true, String::new()), (false, format!("-{LOADING}\r\n"))] {
            let loading = Loading { is_replica, ..Loading::new(&Config::default()) };
            let mut input = b"SENTINEL get-master-addr-by-name mymaster\r\n".to_vec();
            let mut output = Vec::new();
            let stays_open = loading.on_bytes(&mut Session::default(), &mut input, &mut output);
            assert_eq!((stays_open, output), (!is_replica, expected.into_bytes()));
        }
    }
}
