//! Copies the output of replicas to their application's log and to standard error, without involving a core.
//!
//! Each replica process writes to its own FIFO, which one thread reads. Unlike an anonymous pipe, a FIFO can be opened again by
//! the new balancer after a hot upgrade. Until the old balancer exits, a line may be read by either balancer. Both append to the
//! same log file, so the line is stored either way.

use super::output_log::OutputLog;
use crate::access_log::{self, lock};
use balancer::{LogSink, OutputLine, Run};
use cli::process::logs::{self, Level};
use rustix::fs::{CWD, Mode, mkfifoat};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex};
use std::thread::Builder;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The maximum line length in bytes. Longer lines are split.
const LINE_MAX: u64 = 16 * 1024;

/// The size of the read buffer. It equals the capacity of a FIFO, so a read does not end in the middle of a write.
const READ_MAX: usize = 64 * 1024;

/// How long to wait for the last output of a process that has ended. The wait is limited, because a daemon that the process
/// started may keep the FIFO open indefinitely.
const FINISH_TIME_MAX: Duration = Duration::from_secs(1);

/// At most this many batches of container output wait to be stored. While the queue is full, further output goes to standard
/// error but not to the application's log.
const QUEUED_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Capture {
    pub(super) log: OutputLog,
    readers: Mutex<BTreeMap<u32, Reader>>,
    container_lines: SyncSender<Vec<u8>>,
    /// The receiving end of `container_lines`. `follow_containers` takes it when it starts the thread that stores the lines.
    unread: Mutex<Option<Receiver<Vec<u8>>>>,
}

#[derive(Debug)]
struct Reader {
    /// The balancer holds the FIFO open for writing. Otherwise the reading thread would see EOF before the replica has opened the
    /// FIFO.
    write_end: File,
    /// This channel is disconnected when the thread has ended.
    ended: Receiver<()>,
}

impl Capture {
    pub(super) fn new(directory: PathBuf) -> Arc<Self> {
        let (container_lines, unread) = mpsc::sync_channel(QUEUED_MAX);
        Arc::new(Self {
            log: OutputLog::new(directory),
            readers: Mutex::default(),
            container_lines,
            unread: Some(unread).into(),
        })
    }

    pub(super) fn follow_process(self: &Arc<Self>, run: &Run, fifo: &Path) -> io::Result<()> {
        if !run.is_adopted {
            mkfifoat(CWD, fifo, Mode::RUSR | Mode::WUSR)?;
        }
        let write_end = File::options().read(true).write(true).open(fifo)?;
        let input = File::open(fifo)?;
        let echo = access_log::replica_sink().map_err(|error| io::Error::other(error.sentence))?;
        let (alive, ended) = mpsc::channel();
        let capture = self.clone();
        let owned = run.clone();
        Builder::new().name("replica-output".into()).spawn(move || {
            capture.copy(&owned, input, &echo);
            drop(alive);
        })?;
        lock(&self.readers).insert(run.id, Reader { write_end, ended });
        Ok(())
    }

    fn copy(&self, run: &Run, input: File, echo: &LogSink) {
        let mut input = BufReader::with_capacity(READ_MAX, input);
        let mut bytes = Vec::new();
        let mut lines = Vec::new();
        while input.by_ref().take(LINE_MAX).read_until(b'\n', &mut bytes).is_ok_and(|count| count > 0) {
            lines.push(line_of(run, &String::from_utf8_lossy(&bytes)));
            bytes.clear();
            if !input.buffer().contains(&b'\n') {
                self.log.append(&run.app, &lines);
                let prefixed = |line: OutputLine| {
                    format!("{} v{} {}: {}\n", run.app, run.version, run.replica, line.text)
                };
                (echo.0)(lines.drain(..).map(prefixed).collect::<String>().as_bytes());
            }
        }
    }

    pub(super) fn finish_process(&self, id: u32) {
        let Some(Reader { write_end, ended }) = lock(&self.readers).remove(&id) else { return };
        drop(write_end);
        let _ = ended.recv_timeout(FINISH_TIME_MAX);
    }

    /// Queues lines of one container, each of which begins with the container's name. This never blocks.
    pub(super) fn queue_container_lines(&self, lines: &[u8]) {
        let _ = self.container_lines.try_send(lines.to_vec());
    }

    pub(super) fn follow_containers(self: &Arc<Self>, network: String) {
        let Some(queue) = lock(&self.unread).take() else { return };
        let capture = self.clone();
        let store = move || {
            for bytes in queue {
                let text = String::from_utf8_lossy(&bytes);
                let Some(run) = text.split_once(": ").and_then(|(name, _)| Run::of_container(name, &network))
                else {
                    continue;
                };
                let lines = text.lines().filter_map(|line| Some(line_of(&run, line.split_once(": ")?.1)));
                capture.log.append(&run.app, &lines.collect::<Vec<_>>());
            }
        };
        if let Err(error) = Builder::new().name("replica-output".into()).spawn(store) {
            logs::say(Level::Warn, &format!("cannot start a thread for the output of containers: {error}"));
        }
    }
}

fn line_of(run: &Run, text: &str) -> OutputLine {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    OutputLine::new(run, now.as_millis() as u64, text.trim_end_matches(['\r', '\n']).to_owned())
}
