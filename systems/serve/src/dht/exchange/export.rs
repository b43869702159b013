//! `dht export` writes all keys as the commands that set them. An export of a data directory has the keys that a start
//! would recover. An export of a running server has each key as it was at some moment during the export.

use super::checksum::crc64;
use super::connection::{Connection, error_text, now};
use super::marker::Marker;
use clap::Args;
use dht::export::{Reply, Restored, write_request, write_set};
use machine::{NodeId, WallTime};
use reactor::ExitError;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

/// The number of keys in one SCAN, and the bytes of requests that are sent before the replies are read.
const KEYS: &[u8] = b"512";
const AHEAD_BYTES: usize = 64 * 1024;

/// How often a key is read again if it changes while it is being read.
const TRIES: usize = 100;

/// The options of `dht export`.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The data directory of a stopped server, or HOST, HOST:PORT or the socket path of a running one. From a Redis
    /// server, only strings are exported
    #[arg(value_name = "DIR|HOST")]
    from: String,
    /// ID of the node that wrote the data directory
    #[arg(long, default_value_t = 0)]
    id: u16,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
}

/// Writes the export to standard output, and a summary to standard error.
///
/// # Errors
/// Status 5 if the source cannot be read, the output cannot be written, or keys were left out.
pub fn run(options: &Options) -> Result<(), ExitError> {
    let mut output = Output::new(BufWriter::with_capacity(1 << 20, io::stdout().lock()));
    let path = Path::new(&options.from);
    let is_socket = path.metadata().is_ok_and(|metadata| metadata.file_type().is_socket());
    let mut left_out = LeftOut::default();
    if path.is_dir() {
        from_directory(path, options.id, &mut output)?;
    } else if options.from.contains('/') && !is_socket {
        return Err(ExitError::unreadable(format!("there is no directory {}", options.from)));
    } else {
        left_out = from_server(&options.from, options.auth_file.as_deref(), &mut output)?;
    }
    let keys = output.finish(left_out.total())?;
    let counts = [(left_out.other_types, "are no strings"), (left_out.unreadable, "could not be read")];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, reason)| format!("{count} that {reason}")).collect();
    if !counts.is_empty() {
        return Err(ExitError::unreadable(format!(
            "exported {keys} keys, and left out {}",
            counts.join(", ")
        )));
    }
    eprintln!("exported {keys} keys");
    Ok(())
}

fn from_directory(path: &Path, id: u16, output: &mut Output<impl Write>) -> Result<(), ExitError> {
    let mut restored = Restored::default();
    let mut take = |_, kept: machine::Recovered<'_>| restored.take(kept);
    let looked = reactor::inspect_logs(path, NodeId(id), "dht", dht::LOG_VERSION, &mut take)?;
    if looked.is_empty() {
        let sentence = format!("{} holds no logs: name what --data named", path.display());
        return Err(ExitError::unreadable(sentence));
    }
    let unread = restored.end();
    if unread > 0 {
        return Err(ExitError::unreadable(format!("{unread} records hold what this program does not know")));
    }
    let now = now();
    let mut written = Ok(());
    restored.each(|database, key, value, expiry| {
        if expiry.is_none_or(|expiry| expiry > now) {
            written = output.key(database.into(), key, value, expiry);
        }
        written.is_ok()
    });
    written
}

fn from_server(
    address: &str,
    auth_file: Option<&Path>,
    output: &mut Output<impl Write>,
) -> Result<LeftOut, ExitError> {
    let mut server = Connection::open(address, auth_file)?;
    let error = server.call(&[b"PEXPIRETIME", b""], error_text)?;
    let has_expiretime = error.is_none_or(|error| !error.starts_with("ERR unknown command"));
    if server.call(&[b"INFO", b"server"], is_cluster_node)? {
        eprintln!(
            "{address} is one node of a cluster, or the port of one core, so the export has only its share of the keys; \
             export every node, at its main port"
        );
    }
    let databases = server.call(&[b"INFO", b"keyspace"], databases)??;
    let mut source = Source { server, has_expiretime, left_out: LeftOut::default() };
    for database in databases {
        if database > 0
            && let Some(error) =
                source.server.call(&[b"SELECT", database.to_string().as_bytes()], error_text)?
        {
            return Err(ExitError::unreadable(format!("database {database} cannot be read: {error}")));
        }
        let mut cursor = b"0".to_vec();
        loop {
            let (next, mut keys) = source.server.call(&[b"SCAN", &cursor, b"COUNT", KEYS], page)??;
            for _ in 0..TRIES {
                keys = source.take(database, keys, output)?;
            }
            for key in &keys {
                source.left_out.add(key, "it changes all the time");
            }
            if next == b"0" {
                break;
            }
            cursor = next;
        }
    }
    Ok(source.left_out)
}

/// Counts the keys that the export does not contain.
#[derive(Default)]
struct LeftOut {
    other_types: u64,
    unreadable: u64,
}

impl LeftOut {
    /// Counts a key, and reports it if it is the first of its kind.
    fn add(&mut self, key: &[u8], error: &str) {
        let count = if error.starts_with("WRONGTYPE") { &mut self.other_types } else { &mut self.unreadable };
        *count += 1;
        if *count == 1 {
            eprintln!("left out {}: {error}", key.escape_ascii());
        }
    }

    fn total(&self) -> u64 {
        self.other_types + self.unreadable
    }
}

/// A running server that is being exported.
struct Source {
    server: Connection,
    /// Whether the server has PEXPIRETIME, which Redis added in version 7.
    has_expiretime: bool,
    left_out: LeftOut,
}

impl Source {
    /// Reads and writes these keys. Returns those that changed while they were being read.
    fn take(
        &mut self,
        database: u64,
        keys: Vec<Vec<u8>>,
        output: &mut Output<impl Write>,
    ) -> Result<Vec<Vec<u8>>, ExitError> {
        let (mut keys, mut changed) = (keys.into_iter().peekable(), Vec::new());
        while keys.peek().is_some() {
            let (mut request, mut some) = (Vec::new(), Vec::new());
            while request.len() < AHEAD_BYTES
                && let Some(key) = keys.next()
            {
                self.ask_expiry(&mut request, &key);
                write_request(&mut request, &[b"GET", &key]);
                self.ask_expiry(&mut request, &key);
                some.push(key);
            }
            self.server.send(|socket| socket.write_all(&request))?;
            for key in some {
                if !self.receive(database, &key, output)? {
                    changed.push(key);
                }
            }
        }
        Ok(changed)
    }

    /// Receives a key and writes it. Returns false if its expiry changed between the replies.
    fn receive(
        &mut self,
        database: u64,
        key: &[u8],
        output: &mut Output<impl Write>,
    ) -> Result<bool, ExitError> {
        let before = self.receive_expiry()?;
        let value = self.server.receive(|reply| match reply {
            Reply::Bulk(value) => Ok(Some(value.to_vec())),
            Reply::Null => Ok(None),
            other => Err(describe(other)),
        })?;
        let after = self.receive_expiry()?;
        match (value, before, after) {
            // The key was removed after SCAN returned it.
            (Ok(None), ..) => {}
            (Ok(Some(value)), Ok(before), Ok(after)) => {
                if !is_same_expiry(before, after, if self.has_expiretime { 0 } else { APART_MS_MAX }) {
                    return Ok(false);
                }
                let expiry = u64::try_from(after).ok().map(WallTime::from_millis);
                output.key(database, key, &value, expiry)?;
            }
            (Err(why), ..) | (_, Err(why), _) | (.., Err(why)) => self.left_out.add(key, &why),
        }
        Ok(true)
    }

    fn ask_expiry(&self, request: &mut Vec<u8>, key: &[u8]) {
        if self.has_expiretime {
            write_request(request, &[b"PEXPIRETIME", key]);
        } else {
            write_request(request, &[b"TIME"]);
            write_request(request, &[b"PTTL", key]);
        }
    }

    /// Returns the expiry in milliseconds since 1970, or a negative number.
    fn receive_expiry(&mut self) -> Result<Result<i64, String>, ExitError> {
        let now = if self.has_expiretime { 0 } else { self.server.receive(time)? };
        self.server.receive(|reply| match reply {
            Reply::Integer(millis @ 0..) => Ok(now + millis),
            Reply::Integer(other) => Ok(other),
            other => Err(describe(other)),
        })
    }
}

/// The expiry of a key that has none. Other negative numbers mean that the key does not exist.
const NEVER: i64 = -1;

/// The tolerance for an expiry that is computed from TIME and PTTL, because time passes between the two commands.
const APART_MS_MAX: u64 = 50;

/// Whether a key had the same expiry before and after its value was read.
fn is_same_expiry(before: i64, after: i64, apart_max: u64) -> bool {
    match (before, after) {
        (0.., 0..) => before.abs_diff(after) <= apart_max,
        _ => (before, after) == (NEVER, NEVER),
    }
}

/// Converts a reply to TIME into milliseconds. Any other reply is 0.
fn time(reply: Reply<'_>) -> i64 {
    let Reply::Array(parts) = reply else { return 0 };
    let mut parts = parts.iter().map(|part| match part {
        Reply::Bulk(digits) => str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()),
        _ => None,
    });
    let mut part = || parts.next().flatten().unwrap_or(0);
    part() * 1000 + part() / 1000
}

/// The databases that have keys, by an answer to INFO: `db0:keys=1,expires=0,avg_ttl=0`.
fn databases(reply: Reply<'_>) -> Result<Vec<u64>, ExitError> {
    let Reply::Bulk(text) = reply else {
        return Err(ExitError::unreadable(format!("INFO keyspace was answered {}", describe(reply))));
    };
    let text = String::from_utf8_lossy(text);
    let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
    Ok(text.lines().filter_map(number).collect())
}

fn is_cluster_node(info: Reply<'_>) -> bool {
    matches!(info, Reply::Bulk(text) if String::from_utf8_lossy(text).contains("_mode:cluster"))
}

/// The next cursor and the keys of an answer to SCAN.
fn page(reply: Reply<'_>) -> Result<(Vec<u8>, Vec<Vec<u8>>), ExitError> {
    let wrong = || ExitError::unreadable(format!("SCAN was answered {}", describe(reply)));
    let Reply::Array(both) = reply else { return Err(wrong()) };
    let mut both = both.iter();
    match (both.next(), both.next()) {
        (Some(Reply::Bulk(next)), Some(Reply::Array(keys))) => {
            let keys = keys.iter().filter_map(|key| match key {
                Reply::Bulk(key) => Some(key.to_vec()),
                _ => None,
            });
            Ok((next.to_vec(), keys.collect()))
        }
        _ => Err(wrong()),
    }
}

fn describe(reply: Reply<'_>) -> String {
    error_text(reply).unwrap_or_else(|| format!("{reply:?}"))
}

/// Writes the commands of an export between its two markers.
struct Output<W> {
    writer: W,
    has_begun: bool,
    keys: u64,
    /// The database that the commands so far have selected.
    database: u64,
    checksum: u64,
    commands: Vec<u8>,
}

impl<W: Write> Output<W> {
    fn new(writer: W) -> Self {
        Self { writer, has_begun: false, keys: 0, database: 0, checksum: 0, commands: Vec::new() }
    }

    fn key(
        &mut self,
        database: u64,
        key: &[u8],
        value: &[u8],
        expiry: Option<WallTime>,
    ) -> Result<(), ExitError> {
        self.commands.clear();
        if database != self.database {
            self.database = database;
            write_request(&mut self.commands, &[b"SELECT", database.to_string().as_bytes()]);
        }
        write_set(&mut self.commands, key, value, expiry);
        self.keys += 1;
        self.checksum = crc64(self.checksum, &self.commands);
        self.write_commands().map_err(unwritable)
    }

    /// Marks the export as complete, and returns its number of keys.
    fn finish(mut self, left_out: u64) -> Result<u64, ExitError> {
        self.commands = Marker::End { left_out, checksum: self.checksum }.to_command();
        self.write_commands().and_then(|()| self.writer.flush()).map_err(unwritable)?;
        Ok(self.keys)
    }

    fn write_commands(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.writer.write_all(&Marker::Begin.to_command())?;
        }
        self.writer.write_all(&self.commands)
    }
}

fn unwritable(error: io::Error) -> ExitError {
    ExitError::unreadable(format!("cannot write the keys, so the export is incomplete: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GONE: i64 = -2;

    #[test]
    fn a_value_comes_with_its_own_end_or_is_asked_for_again() {
        for (before, after, apart_max, expected) in [
            (NEVER, NEVER, 0, true),
            (5000, 5000, 0, true),
            (5000, 5001, 0, false),
            (5000, 5001, APART_MS_MAX, true),
            (5000, 9000, APART_MS_MAX, false),
            (5000, NEVER, APART_MS_MAX, false),
            // It expired, or it came, between two questions.
            (5000, GONE, APART_MS_MAX, false),
            (GONE, NEVER, APART_MS_MAX, false),
            (GONE, GONE, APART_MS_MAX, false),
        ] {
            assert_eq!(is_same_expiry(before, after, apart_max), expected, "{before} {after}");
        }
    }
}
