//! Runs writers against a real `dht`, records which requests were acknowledged, and later verifies the data.
//!
//! An acknowledged request must have taken effect. A request that was sent but not acknowledged may or may not have taken
//! effect. In either case, a command that spans cores must never be partly applied.

use cli_testing::Program;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_dht");
pub(crate) const WRITERS: usize = 4;
/// The number of requests that a writer sends before it reads their replies.
const PIPELINE_DEPTH: usize = 12;
/// The number of replies that each writer must receive before the load ends. On a busy machine, the load runs longer than
/// planned to reach this number.
pub(crate) const REPLIES_MIN: usize = 2 * PIPELINE_DEPTH;
const REPLIES_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of keys that are fetched in one pipeline.
const GET_BATCH: usize = 400;

/// Creates a temporary directory.
pub(crate) fn scratch() -> TempDir {
    tempfile::tempdir().expect("the directory is writable")
}

/// Returns the command that starts `dht` on this data directory.
pub(crate) fn command(data: &Path, options: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .args(["serve", "--port", "0", "--log-level", "error", "--log-segment", "256kb", "--data"])
        .arg(data)
        .args(options);
    command
}

pub(crate) fn start(data: &Path, options: &[&str]) -> Program {
    Program::start(&mut command(data, options))
}

pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    reader: BufReader<TcpStream>,
}

impl Connection {
    pub(crate) fn to(server: &Program) -> Self {
        let stream = server.connect("resp");
        stream.set_nodelay(true).expect("set_nodelay failed");
        Self { reader: BufReader::new(stream.try_clone().expect("try_clone failed")), stream }
    }

    /// Reads one line of a reply. Returns `None` if the server is gone.
    pub(crate) fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        match self.reader.read_line(&mut line) {
            Ok(count) if count > 0 && line.ends_with('\n') => Some(line.trim_end().to_owned()),
            Ok(_) | Err(_) => None,
        }
    }

    /// Sends an inline request and returns the first line of its reply.
    pub(crate) fn ask(&mut self, words: &str) -> String {
        self.stream.write_all(format!("{words}\r\n").as_bytes()).expect("the write succeeds");
        self.line().expect("the server replies")
    }

    /// Sends an inline request and returns its bulk reply.
    pub(crate) fn text(&mut self, words: &str) -> String {
        let head = self.ask(words);
        let length: usize = head[1..].parse().unwrap_or_else(|_| panic!("{words}: {head}"));
        let mut text = vec![0; length + 2];
        self.reader.read_exact(&mut text).expect("the reply is complete");
        String::from_utf8(text).expect("the text is UTF-8").trim_end().to_owned()
    }

    /// Returns the values of the keys that exist.
    pub(crate) fn get_all(&mut self, keys: &[String]) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for batch in keys.chunks(GET_BATCH) {
            let text: String = batch.iter().map(|key| format!("GET {key}\r\n")).collect();
            self.stream.write_all(text.as_bytes()).expect("the write succeeds");
            for key in batch {
                match &*self.line().expect("the server replies") {
                    "$-1" => {}
                    head if head.starts_with('$') => {
                        found.insert(key.clone(), self.line().expect("a value"));
                    }
                    other => panic!("GET {key}: {other}"),
                }
            }
        }
        found
    }
}

/// Records how many requests one writer has sent, and which of them were acknowledged. A writer cycles through an INCR, a SET of
/// a new key, an MSET of four new keys, and a RENAME of the key from the last SET.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriterHistory {
    pub(crate) sent: usize,
    /// One entry for each acknowledged request. In the power-cut tests, the server records its disk calls in a trace file (`journal`), and
    /// the entry is that file's length in bytes when the reply arrived. In other tests, the entry is 0.
    pub(crate) acknowledged: Vec<u64>,
}

fn request(writer: usize, number: usize) -> String {
    let fill = "x".repeat(number * 7 % 300);
    match number % 4 {
        0 => format!("INCR count{writer}\r\n"),
        1 => format!("SET one{writer}.{number} {number}.{fill}\r\n"),
        2 => {
            let keys: String = (0..4).map(|key| format!(" four{writer}.{number}.{key} {number}")).collect();
            format!("MSET{keys}\r\n")
        }
        _ => {
            let before = number - 2;
            format!("RENAME one{writer}.{before} moved{writer}.{before}\r\n")
        }
    }
}

fn keys(writer: usize, sent: usize) -> Vec<String> {
    let of = |number: usize| match number % 4 {
        1 => vec![format!("one{writer}.{number}"), format!("moved{writer}.{number}")],
        2 => (0..4).map(|key| format!("four{writer}.{number}.{key}")).collect(),
        _ => Vec::new(),
    };
    std::iter::once(format!("count{writer}")).chain((0..sent).flat_map(of)).collect()
}

/// Writes until `stop` is set or the server is gone. Keeps `acknowledged` updated with the number of replies received.
fn write(
    server: &Program,
    writer: usize,
    journal: Option<&Path>,
    stop: &AtomicBool,
    acknowledged: &AtomicUsize,
) -> WriterHistory {
    let mut connection = Connection::to(server);
    let mut history = WriterHistory::default();
    let length = || journal.map_or(0, |path| fs::metadata(path).map_or(0, |found| found.len()));
    while !stop.load(Ordering::Relaxed) {
        let text: String =
            (history.sent..history.sent + PIPELINE_DEPTH).map(|number| request(writer, number)).collect();
        history.sent += PIPELINE_DEPTH;
        if connection.stream.write_all(text.as_bytes()).is_err() {
            return history;
        }
        for _ in 0..PIPELINE_DEPTH {
            let Some(line) = connection.line() else { return history };
            assert!(line == "+OK" || line.starts_with(':'), "request {}: {line}", history.acknowledged.len());
            history.acknowledged.push(length());
            acknowledged.store(history.acknowledged.len(), Ordering::Relaxed);
        }
    }
    history
}

/// Checks that the writer's first `acknowledged` requests have taken effect. The rest of its `sent` requests may or may not
/// have taken effect.
pub(crate) fn verify(
    connection: &mut Connection,
    writer: usize,
    acknowledged: usize,
    sent: usize,
) -> Result<(), String> {
    let found = connection.get_all(&keys(writer, sent));
    let get = |key: String| found.get(&key).map(String::as_str);
    let fails = |is_wrong: bool, what: &dyn Fn() -> String| if is_wrong { Err(what()) } else { Ok(()) };
    let count: usize = get(format!("count{writer}")).map_or(0, |text| text.parse().expect("a number"));
    let (min, max) = (acknowledged.div_ceil(4), sent.div_ceil(4));
    fails(!(min..=max).contains(&count), &|| format!("INCR: {count}, and {min} were acknowledged"))?;
    for number in 0..sent {
        let is_acknowledged = number < acknowledged;
        match number % 4 {
            1 => {
                let one = get(format!("one{writer}.{number}"));
                let moved = get(format!("moved{writer}.{number}"));
                fails(one.is_some() && moved.is_some(), &|| format!("{number} is in two places"))?;
                let value = moved.or(one);
                let is_expected = |value: &str| value.starts_with(&format!("{number}."));
                fails(is_acknowledged && value.is_none(), &|| {
                    format!("SET {number} was acknowledged and is gone")
                })?;
                fails(!value.is_none_or(is_expected), &|| format!("SET {number} is {value:?}"))?;
                fails(moved.is_none() && number + 2 < acknowledged, &|| {
                    format!("RENAME {number} was acknowledged and is undone")
                })?;
            }
            2 => {
                let present =
                    (0..4).filter(|key| get(format!("four{writer}.{number}.{key}")).is_some()).count();
                fails(present != 4 && (present != 0 || is_acknowledged), &|| {
                    format!("MSET {number}: {present} of 4 are there, acknowledged: {is_acknowledged}")
                })?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Runs all writers for the duration `span`, and requests snapshots meanwhile. The run is extended until each writer has
/// received [`REPLIES_MIN`] replies. Then kills the server if `kills` is set, or else stops the writers.
pub(crate) fn load(
    server: &Program,
    journal: Option<&Path>,
    span: Duration,
    kills: bool,
) -> Vec<WriterHistory> {
    load_until(server, journal, span, kills, || true)
}

/// Like [`load`], but also extends the run until `is_enough` returns true or [`REPLIES_TIMEOUT`] has passed.
pub(crate) fn load_until(
    server: &Program,
    journal: Option<&Path>,
    span: Duration,
    kills: bool,
    is_enough: impl Fn() -> bool,
) -> Vec<WriterHistory> {
    let stop = AtomicBool::new(false);
    let acknowledged = [const { AtomicUsize::new(0) }; WRITERS];
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (stop, acknowledged) = (&stop, &acknowledged[writer]);
                scope.spawn(move || write(server, writer, journal, stop, acknowledged))
            })
            .collect();
        let mut connection = Connection::to(server);
        for _ in 0..4 {
            std::thread::sleep(span / 4);
            let begun = connection.ask("BGSAVE");
            assert!(begun.starts_with("+Background") || begun.starts_with("-ERR Background"), "{begun}");
        }
        let until = Instant::now() + REPLIES_TIMEOUT;
        while acknowledged.iter().any(|acknowledged| acknowledged.load(Ordering::Relaxed) < REPLIES_MIN) {
            assert!(Instant::now() < until, "the server does not answer: {acknowledged:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
        while !is_enough() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(50));
        }
        match kills {
            true => {
                let pid = server.child.id().to_string();
                assert!(
                    Command::new("kill").args(["-9", &pid]).status().expect("kill is installed").success()
                );
            }
            false => stop.store(true, Ordering::Relaxed),
        }
        writers.into_iter().map(|writer| writer.join().expect("the writer did not panic")).collect()
    })
}

/// Returns the number of repetitions from an environment variable, or else `default`.
pub(crate) fn times(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number of times"))
}

/// Returns the directories of the log's generations.
pub(crate) fn eras(data: &Path) -> Vec<fs::DirEntry> {
    let entries = fs::read_dir(data).expect("the path exists").flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("era-")).collect()
}
