//! Tests startup failures. In each case, one core fails to initialise, panics or hangs, while the other cores wait for it to finish reading
//! the write-ahead logs. The process must still exit, with a message and a status.
//!
//! Each case runs in a new process, so that it has its own signals and limits.

use crate::trial;
use libtest_mimic::Trial;
use machine::{ConnId, Context, Input, Service};
use reactor::{RuntimeConfig, fatal};
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// A generous timeout for every wait.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// An upper bound on the number of descriptors that startup needs.
const DESCRIPTORS_MAX: u32 = 200;

/// A service that exits immediately. Depending on the configuration, the last core panics or hangs in `start`.
pub(crate) struct Idle;

impl Service for Idle {
    type Config = String;
    type Message = ();

    fn start(config: &String, cx: &mut impl Context<Message = ()>) -> Self {
        let is_last = cx.core().0 + 1 == cx.shard().cores;
        match &config[..] {
            "panics" if is_last => panic!("deliberate panic"),
            "hangs" if is_last => loop {
                println!("waits");
                std::thread::park();
            },
            _ => Self,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("start::a_core_that_panics_ends_the_start", panics),
        trial("start::start_succeeds_or_fails_cleanly_with_any_descriptor_limit", descriptors),
        trial("start::hung_core_does_not_block_termination", hangs),
    ]
}

pub(crate) fn run(what: &str, data: PathBuf) -> ! {
    if let Some(descriptors) = what.strip_prefix("descriptors ") {
        allow_more_descriptors(descriptors.parse().unwrap());
    }
    let mut config = RuntimeConfig::new("idle", what.to_owned());
    // Use one CPU twice, so that the test also runs on a single-CPU machine.
    config.cores = vec![reactor::allowed_cores()[0]; 2];
    config.pinned = false;
    config.data = Some(data);
    config.wal_options.segment_bytes = 4096;
    match reactor::run::<Idle>(config) {
        Ok(_) => std::process::exit(0),
        Err(why) => fatal::exit(why),
    }
}

/// Limits this process to `count` more descriptors than are open now.
fn allow_more_descriptors(count: u64) {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().count() as u64 - 1;
    let limit = libc::rlimit { rlim_cur: open + count, rlim_max: open + count };
    // SAFETY: `setrlimit` only reads `limit`.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) }, 0);
}

struct Started {
    child: Child,
    data: PathBuf,
}

impl Started {
    fn new(what: &str) -> Self {
        let name = what.replace(' ', "-");
        let data = std::env::temp_dir().join(format!("start-test-{}-{name}", std::process::id()));
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--start", what])
            .arg(&data)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self { child, data }
    }

    fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits for the process to exit, and returns its status and standard error.
    fn end(mut self) -> (Option<i32>, String) {
        let began = Instant::now();
        while !self.has_ended() {
            assert!(began.elapsed() < WAIT_MAX, "the process did not exit");
            std::thread::sleep(Duration::from_millis(2));
        }
        let mut written = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut written).unwrap();
        (self.child.wait().unwrap().code(), written)
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.data);
    }
}

fn panics() {
    let (status, written) = Started::new("panics").end();
    assert_eq!(status, Some(i32::from(fatal::STATUS_BUG)), "{written}");
    assert!(written.contains("a core panicked: deliberate panic"), "{written}");
}

fn descriptors() {
    for count in 0..DESCRIPTORS_MAX {
        let (status, written) = Started::new(&format!("descriptors {count}")).end();
        if status == Some(0) {
            return;
        }
        println!("{count}: {status:?} {written}");
        std::assert_matches!(status, Some(3 | 5), "{count} descriptors: {status:?} {written}");
    }
    panic!("it never starts");
}

fn hangs() {
    let mut started = Started::new("hangs");
    let mut written = BufReader::new(started.child.stdout.take().unwrap()).lines();
    assert!(written.any(|line| line.unwrap().ends_with("waits")));
    let began = Instant::now();
    while !started.has_ended() {
        assert!(began.elapsed() < WAIT_MAX, "the process did not exit after SIGTERM");
        let pid = started.child.id().cast_signed();
        // SAFETY: the process is our unreaped child, so its PID has not been reused.
        assert_eq!(unsafe { libc::kill(pid, libc::SIGTERM) }, 0);
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(started.end().0, Some(0));
}
