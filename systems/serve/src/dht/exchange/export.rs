//! `dht export`: all keys as the requests that set them, from a directory that no server uses, or from a server. From a
//! directory it is what a start would find; from a server it is what was there while it was asked, each key as it was
//! at some moment.

use super::talk::{Talk, now, refusal};
use clap::Args;
use dht::export::{Reply, Restored, write_request, write_set};
use machine::{NodeId, WallTime};
use reactor::ExitError;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Keys asked for at once, and about how many bytes of requests for them are sent before answers are read.
const KEYS: &[u8] = b"512";
const AHEAD_BYTES: usize = 64 * 1024;

/// How often a key is asked for that changes meanwhile.
const TRIES: usize = 100;

/// What is typed about it.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// The data directory of a stopped server, or HOST or HOST:PORT of a running one. From a Redis server, only strings
    /// are exported
    #[arg(value_name = "DIR|HOST")]
    from: String,
    /// ID of the node that wrote the data directory
    #[arg(long, default_value_t = 0)]
    id: u16,
    /// File with credentials for the server: user:password, or only a password
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
}

/// Writes everything to standard output, and what there was of it to standard error.
///
/// # Errors
/// Status 5, with a sentence, for what cannot be read or reached, and for what had to be left out.
pub fn run(asked: &Options) -> Result<(), ExitError> {
    let into = BufWriter::with_capacity(1 << 20, io::stdout().lock());
    let mut out = Out { into, keys: 0, database: 0, request: Vec::new(), wrong: None };
    let path = Path::new(&asked.from);
    if path.is_dir() {
        from_directory(path, asked.id, &mut out)?;
    } else if asked.from.contains('/') {
        return Err(ExitError::unreadable(format!("there is no directory {}", asked.from)));
    } else {
        from_server(&asked.from, asked.auth_file.as_deref(), &mut out)?;
    }
    let keys = out.end()?;
    eprintln!("exported {keys} keys");
    Ok(())
}

fn from_directory(path: &Path, id: u16, out: &mut Out<impl Write>) -> Result<(), ExitError> {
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
    restored.each(|database, key, value, expiry| {
        expiry.is_some_and(|expiry| expiry <= now) || out.key(database.into(), key, value, expiry)
    });
    Ok(())
}

fn from_server(at: &str, auth_file: Option<&Path>, out: &mut Out<impl Write>) -> Result<(), ExitError> {
    let mut talk = Talk::open(at, auth_file)?;
    let refused = talk.ask(&[b"PEXPIRETIME", b""], refusal)?;
    // Redis has it since version 7.
    let tells_moments = refused.is_none_or(|why| !why.starts_with("ERR unknown command"));
    let databases = talk.ask(&[b"INFO", b"keyspace"], databases)??;
    let mut source = Source { talk, tells_moments, left_out: 0 };
    for database in databases {
        if database > 0
            && let Some(why) = source.talk.ask(&[b"SELECT", database.to_string().as_bytes()], refusal)?
        {
            return Err(ExitError::unreadable(format!("database {database} cannot be read: {why}")));
        }
        let mut cursor = b"0".to_vec();
        loop {
            let (next, mut keys) = source.talk.ask(&[b"SCAN", &cursor, b"COUNT", KEYS], page)??;
            for _ in 0..TRIES {
                keys = source.take(database, keys, out)?;
            }
            for key in &keys {
                source.leave_out(key, "it changes all the time");
            }
            if out.wrong.is_some() {
                return Ok(());
            }
            if next == b"0" {
                break;
            }
            cursor = next;
        }
    }
    match source.left_out {
        0 => Ok(()),
        count => {
            out.flush()?;
            let keys = out.keys;
            Err(ExitError::unreadable(format!(
                "exported {keys} keys, and left out {count} that are no strings"
            )))
        }
    }
}

/// A server whose keys are taken.
struct Source {
    talk: Talk,
    /// It says at which moment a key expires, and not only how long it still has.
    tells_moments: bool,
    left_out: u64,
}

impl Source {
    /// Writes those of these keys that stay what they are while they are asked for; gives back the others.
    fn take(
        &mut self,
        database: u64,
        keys: Vec<Vec<u8>>,
        out: &mut Out<impl Write>,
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
            self.talk.send(&request)?;
            for key in some {
                if !self.hear(database, &key, out)? {
                    changed.push(key);
                }
            }
        }
        Ok(changed)
    }

    /// Writes a key as it is answered; false if another value came in between.
    fn hear(&mut self, database: u64, key: &[u8], out: &mut Out<impl Write>) -> Result<bool, ExitError> {
        let before = self.hear_expiry()?;
        let value = self.talk.hear(|reply| match reply {
            Reply::Bulk(value) => Ok(Some(value.to_vec())),
            Reply::Null => Ok(None),
            other => Err(said(other)),
        })?;
        let after = self.hear_expiry()?;
        match (value, before, after) {
            // It has gone since.
            (Ok(None), ..) => {}
            (Ok(Some(value)), Ok(before), Ok(after)) => {
                if !is_one(before, after, if self.tells_moments { 0 } else { APART_MS_MAX }) {
                    return Ok(false);
                }
                let expiry = u64::try_from(after).ok().map(WallTime::from_millis);
                out.key(database, key, &value, expiry);
            }
            (Err(why), ..) | (_, Err(why), _) | (.., Err(why)) => self.leave_out(key, &why),
        }
        Ok(true)
    }

    fn ask_expiry(&self, request: &mut Vec<u8>, key: &[u8]) {
        if self.tells_moments {
            write_request(request, &[b"PEXPIRETIME", key]);
        } else {
            write_request(request, &[b"TIME"]);
            write_request(request, &[b"PTTL", key]);
        }
    }

    /// The answer in milliseconds since 1970, or a negative number.
    fn hear_expiry(&mut self) -> Result<Result<i64, String>, ExitError> {
        let now = if self.tells_moments { 0 } else { self.talk.hear(time)? };
        self.talk.hear(|reply| match reply {
            Reply::Integer(millis @ 0..) => Ok(now + millis),
            Reply::Integer(other) => Ok(other),
            other => Err(said(other)),
        })
    }

    fn leave_out(&mut self, key: &[u8], why: &str) {
        self.left_out += 1;
        if self.left_out == 1 {
            eprintln!("left out {}: {why}", key.escape_ascii());
        }
    }
}

/// In place of a moment: the key has none. Other negative numbers say that there is no key.
const NEVER: i64 = -1;

/// How far apart one moment may seem where it is found by two questions, between which a server does other things.
const APART_MS_MAX: u64 = 50;

/// Whether a key has had one value while it was read, from when it was to expire before and after.
fn is_one(before: i64, after: i64, apart_max: u64) -> bool {
    match (before, after) {
        (0.., 0..) => before.abs_diff(after) <= apart_max,
        _ => (before, after) == (NEVER, NEVER),
    }
}

/// The server's clock, in milliseconds; 0 for what is no time.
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
        return Err(ExitError::unreadable(format!("INFO keyspace was answered {}", said(reply))));
    };
    let text = String::from_utf8_lossy(text);
    let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
    Ok(text.lines().filter_map(number).collect())
}

/// The next cursor and the keys of an answer to SCAN.
fn page(reply: Reply<'_>) -> Result<(Vec<u8>, Vec<Vec<u8>>), ExitError> {
    let wrong = || ExitError::unreadable(format!("SCAN was answered {}", said(reply)));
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

fn said(reply: Reply<'_>) -> String {
    refusal(reply).unwrap_or_else(|| format!("{reply:?}"))
}

/// Where the requests go.
struct Out<W> {
    into: W,
    keys: u64,
    /// What follows is of this database.
    database: u64,
    request: Vec<u8>,
    wrong: Option<io::Error>,
}

impl<W: Write> Out<W> {
    /// One key's request; false when no more can be written.
    fn key(&mut self, database: u64, key: &[u8], value: &[u8], expiry: Option<WallTime>) -> bool {
        if self.wrong.is_none() {
            self.request.clear();
            if database != self.database {
                self.database = database;
                write_request(&mut self.request, &[b"SELECT", database.to_string().as_bytes()]);
            }
            write_set(&mut self.request, key, value, expiry);
            self.keys += 1;
            self.wrong = self.into.write_all(&self.request).err();
        }
        self.wrong.is_none()
    }

    fn flush(&mut self) -> Result<(), ExitError> {
        let wrong = self.wrong.take().map_or_else(|| self.into.flush(), Err);
        match wrong {
            // Who reads has enough.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            Err(error) => Err(ExitError::unreadable(format!("cannot write the keys: {error}"))),
            Ok(()) => Ok(()),
        }
    }

    fn end(mut self) -> Result<u64, ExitError> {
        self.flush().map(|()| self.keys)
    }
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
            assert_eq!(is_one(before, after, apart_max), expected, "{before} {after}");
        }
    }
}
