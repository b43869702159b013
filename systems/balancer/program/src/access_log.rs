//! Writes the access log of all cores to a file or to standard output. A dedicated thread does the writing, so that a
//! slow disk or a stalled reader (`| less`) does not delay requests.
//!
//! Cores append lines to a bounded queue. Lines that do not fit are dropped, counted, and reported in a warning. If log
//! rotation has moved the file, the log's path is opened again before the next write.
//!
//! The same mechanism, with a separate queue and thread, writes the output of replicas to standard error.

use balancer::LogSink;
use cli::process::logs::{self, Level};
use reactor::ExitError;
use std::collections::VecDeque;
use std::fs::{File, Metadata};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::Builder;
use std::time::Duration;
use web::files::links::{self, Purpose};

/// The capacity of the queue, in bytes. At 100,000 requests per second, the queue fills in about half a second. Lines that do not
/// fit are dropped.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The interval between warnings about dropped lines.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How long the program waits at exit for the last lines to be written. If the reader of the log is stalled, these lines are
/// lost.
const FINISH_TIME_MAX: Duration = Duration::from_secs(1);

type Sink = dyn Fn(&[u8]) + Send + Sync;

static WRITERS: Mutex<Writers> = Mutex::new(Writers { is_running: false, all: Vec::new() });

struct Writers {
    /// Whether writer threads may be started. They must not start before the runtime has blocked signals. A thread that started
    /// earlier would not inherit the signal mask, and a signal delivered to that thread could kill the process during startup.
    is_running: bool,
    all: Vec<Writer>,
}

struct Writer {
    sink: Weak<Sink>,
    queue: Arc<Queue>,
    /// The destination of the lines. It is `None` once the writer thread has started and taken ownership of it.
    output: Option<Output>,
    /// This channel is disconnected when the writer thread has ended.
    ended: Option<Receiver<()>>,
}

/// Returns the sink for `name`, which is the value of `--access-log`. The name `-` means standard output, and any other name is
/// a file that is opened for appending. Calls with the same name return the same sink for as long as that sink is in use.
///
/// # Errors
/// Fails with exit status 2 if the file cannot be opened.
pub(super) fn sink(name: &str) -> Result<LogSink, ExitError> {
    register(&format!("the access log {name}"), || Output::open(name))
        .map_err(|error| ExitError::misuse(format!("--access-log {name} cannot be opened: {error}")))
}

/// Returns a sink that writes the output of replicas to standard error.
///
/// # Errors
/// Fails with exit status 3 when no file descriptor is free.
pub(super) fn replica_sink() -> Result<LogSink, ExitError> {
    let open = || {
        let file = io::stderr().as_fd().try_clone_to_owned()?.into();
        Ok(Output { path: None, file, is_line_cut: false })
    };
    register("the log of the replicas", open)
        .map_err(|error| ExitError::machine(format!("cannot duplicate standard error: {error}")))
}

/// Returns the sink named `name`, and opens its output if the sink does not exist yet. The name appears in warnings.
fn register(name: &str, open: impl FnOnce() -> io::Result<Output>) -> io::Result<LogSink> {
    let mut writers = lock(&WRITERS);
    writers.all.retain(|writer| writer.sink.strong_count() > 0);
    let known = writers.all.iter().find(|writer| &*writer.queue.name == name);
    if let Some(sink) = known.and_then(|writer| writer.sink.upgrade()) {
        return Ok(LogSink(sink));
    }
    let output = open()?;
    let queue = Arc::new(Queue::new(name));
    let feed = Feed(queue.clone());
    let sink: Arc<Sink> = Arc::new(move |lines: &[u8]| feed.push(lines));
    let mut writer = Writer { sink: Arc::downgrade(&sink), queue, output: Some(output), ended: None };
    if writers.is_running {
        writer.start();
    }
    writers.all.push(writer);
    Ok(LogSink(sink))
}

/// Starts the writer threads. Call it after the runtime has blocked signals, for example in `on_ready`.
pub(super) fn start() {
    let mut writers = lock(&WRITERS);
    writers.is_running = true;
    writers.all.iter_mut().for_each(Writer::start);
}

/// Waits until the last lines are written. Call it after all cores have stopped.
pub(super) fn finish() {
    for writer in &lock(&WRITERS).all {
        writer.queue.end();
        let ended = writer.ended.as_ref().map(|ended| ended.recv_timeout(FINISH_TIME_MAX));
        // Skip the warning if the writer is stuck. The stalled process that reads the log may also be the reader of standard
        // error, and logging the warning would then block too.
        if let (Some(Err(RecvTimeoutError::Disconnected)), Some(warning)) = (ended, writer.queue.warning()) {
            logs::say(Level::Warn, &warning);
        }
    }
}

impl Writer {
    fn start(&mut self) {
        let Some(mut output) = self.output.take() else { return };
        let (alive, ended) = mpsc::channel();
        self.ended = Some(ended);
        let queue = self.queue.clone();
        let write = move || {
            // This sender is dropped when the thread ends, which disconnects `ended`.
            let _alive = alive;
            while let Some(lines) = queue.next() {
                output.write(&lines, &queue);
            }
        };
        let queue = Arc::downgrade(&self.queue);
        // Warnings need their own thread, because lines are dropped exactly when the writer thread is blocked or too slow.
        let warn = move || {
            while let Some(queue) = queue.upgrade() {
                if let Some(warning) = queue.warning() {
                    crate::log_losses::report(&queue.name, &warning);
                    logs::say(Level::Warn, &warning);
                }
                drop(queue);
                std::thread::sleep(WARNING_INTERVAL);
            }
        };
        let threads = Builder::new().name("access-log".into()).spawn(write);
        let threads = threads.and_then(|_| Builder::new().name("access-log-warn".into()).spawn(warn));
        if let Err(error) = threads {
            logs::say(Level::Warn, &format!("cannot start a thread for the access log: {error}"));
        }
    }
}

/// The lines, from all cores, that have not been written yet.
struct Queue {
    name: Box<str>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    chunks: VecDeque<Vec<u8>>,
    bytes: usize,
    has_ended: bool,
    /// Lines that were lost since the last warning.
    lost: usize,
    /// The most recent error since the last warning.
    problem: Option<String>,
}

impl Queue {
    fn new(name: &str) -> Self {
        Self { name: name.into(), state: Mutex::default(), changed: Condvar::new() }
    }

    fn push(&self, lines: &[u8]) {
        // Copy before locking, so that the lock is held only briefly.
        let chunk = lines.to_vec();
        let mut state = lock(&self.state);
        if state.bytes + chunk.len() > WAITING_BYTES_MAX {
            drop(state);
            return self.record_loss(lines, "lines arrive faster than they can be written".to_owned());
        }
        state.bytes += chunk.len();
        state.chunks.push_back(chunk);
        drop(state);
        self.changed.notify_one();
    }

    /// Waits for the next chunk of lines. Returns `None` once the queue is closed and empty.
    fn next(&self) -> Option<Vec<u8>> {
        let is_idle = |state: &mut State| state.chunks.is_empty() && !state.has_ended;
        let waited = self.changed.wait_while(lock(&self.state), is_idle);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let chunk = state.chunks.pop_front()?;
        state.bytes -= chunk.len();
        Some(chunk)
    }

    fn end(&self) {
        lock(&self.state).has_ended = true;
        self.changed.notify_one();
    }

    fn record_loss(&self, lines: &[u8], problem: String) {
        let count = lines.iter().filter(|byte| **byte == b'\n').count();
        let mut state = lock(&self.state);
        state.lost += count;
        state.problem = Some(problem);
    }

    /// Returns a warning if lines were dropped since the previous call.
    fn warning(&self) -> Option<String> {
        let mut state = lock(&self.state);
        let problem = state.problem.take()?;
        let lost = std::mem::take(&mut state.lost);
        Some(format!("{} lost {lost} lines: {problem}", self.name))
    }
}

/// The sending end of a queue, owned by a sink. Dropping the last reference to the sink ends the writer thread.
struct Feed(Arc<Queue>);

impl Feed {
    fn push(&self, lines: &[u8]) {
        self.0.push(lines);
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// A file, standard output or standard error.
struct Output {
    /// `None` for a standard stream.
    path: Option<PathBuf>,
    file: File,
    /// Whether a failed write left a partial line. That line must be terminated before the next line is written.
    is_line_cut: bool,
}

impl Output {
    fn open(name: &str) -> io::Result<Self> {
        let (path, file) = match name {
            "-" => (None, io::stdout().as_fd().try_clone_to_owned()?.into()),
            _ => (Some(name.into()), append_to(Path::new(name))?),
        };
        Ok(Self { path, file, is_line_cut: false })
    }

    fn write(&mut self, lines: &[u8], queue: &Queue) {
        let mut left = lines;
        if let Err(error) = self.follow_rotation().and_then(|()| self.write_all(&mut left)) {
            queue.record_loss(left, error.to_string());
        }
    }

    /// Writes `left` and advances it, so that after an error it holds the bytes that were not written.
    fn write_all(&mut self, left: &mut &[u8]) -> io::Result<()> {
        if self.is_line_cut {
            self.file.write_all(b"\n")?;
            self.is_line_cut = false;
        }
        while !left.is_empty() {
            match self.file.write(left) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    self.is_line_cut = left[count - 1] != b'\n';
                    *left = &left[count..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Opens the log's path again if the open file has been renamed, replaced or deleted.
    fn follow_rotation(&mut self) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let identity = |file: Metadata| (file.dev(), file.ino());
        let is_same = match path.metadata() {
            Ok(name) => identity(name) == identity(self.file.metadata()?),
            Err(_) => false,
        };
        if !is_same {
            self.file = append_to(path)?;
            self.is_line_cut = false;
        }
        Ok(())
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    links::open(path, Purpose::Log)
}

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn finish_flushes_all_lines_and_the_same_name_returns_the_same_sink() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("access.log");
        let name = path.display().to_string();
        let first = sink(&name).unwrap();
        assert!(Arc::ptr_eq(&first.0, &sink(&name).unwrap().0));
        (first.0)(b"one\n");
        start();
        (first.0)(b"two\n");
        finish();
        assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntwo\n");
        assert_eq!(path.metadata().unwrap().mode() & 0o137, 0);
        let error = sink("/nowhere/access.log").unwrap_err();
        assert!(
            error.sentence.starts_with("--access-log /nowhere/access.log cannot be opened: "),
            "{error:?}"
        );
    }

    #[test]
    fn a_rotated_file_is_reopened() {
        let folder = tempfile::tempdir().unwrap();
        let [path, moved] = ["access.log", "access.log.1"].map(|name| folder.path().join(name));
        let queue = Queue::new("the access log access.log");
        let mut output = Output::open(&path.display().to_string()).unwrap();
        output.write(b"one\n", &queue);
        output.write(b"two\n", &queue);
        fs::rename(&path, &moved).unwrap();
        output.write(b"three\n", &queue);
        assert_eq!(fs::read_to_string(&moved).unwrap(), "one\ntwo\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "three\n");
        assert_eq!(queue.warning(), None);
        // Remove the directory as well, so that reopening fails.
        drop(folder);
        output.write(b"four\nfive\n", &queue);
        assert!(queue.warning().unwrap().starts_with("the access log access.log lost 2 lines: "));
        assert_eq!(queue.warning(), None);
    }

    #[test]
    fn lines_that_overflow_the_queue_are_dropped_and_counted() {
        let queue = Queue::new("the access log -");
        let chunk = [b"line\n".repeat(1000), vec![b'x'; WAITING_BYTES_MAX / 2]].concat();
        for _ in 0..3 {
            queue.push(&chunk);
        }
        let warning = "the access log - lost 2000 lines: lines arrive faster than they can be written";
        assert_eq!(queue.warning().as_deref(), Some(warning));
        queue.end();
        // `assert_eq!` would print megabytes on failure.
        assert!(queue.next() == Some(chunk));
        assert_eq!(queue.next(), None);
    }
}
