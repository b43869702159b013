//! Tests `Context::restart` with a server in a new process.

use crate::trial;
use libtest_mimic::Trial;
use machine::{ConnId, Context, Input, Instant, Recovered, Service, StorageEvent};
use reactor::RuntimeConfig;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const RESTARTS: usize = 3;

/// Prints the state of its process, appends a record, and restarts when the record is durable. After [`RESTARTS`] restarts it sends itself
/// SIGTERM, and then requests one more restart, which must not prevent the exit. It makes that request at once or, if `waits_for_shutdown`
/// is set, during the shutdown.
struct Restarting {
    waits_for_shutdown: bool,
    records: usize,
}

impl Service for Restarting {
    type Config = bool;
    type Message = ();

    fn start(waits_for_shutdown: &bool, _: &mut impl Context<Message = ()>) -> Self {
        Self { waits_for_shutdown: *waits_for_shutdown, records: 0 }
    }

    fn on_recover(&mut self, _: Recovered<'_>) {
        self.records += 1;
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        if self.records <= RESTARTS {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let fields = ["Name:", "Pid:", "Cpus_allowed:"];
            let lines = status.lines().filter(|line| fields.iter().any(|field| line.starts_with(field)));
            println!("{:?}", lines.collect::<Vec<_>>());
            cx.append_record(b"started");
        }
    }

    fn on_storage(&mut self, _: StorageEvent, cx: &mut impl Context<Message = ()>) {
        if self.records == RESTARTS {
            reactor::terminate();
        }
        if self.records < RESTARTS || !self.waits_for_shutdown {
            cx.restart("deposed");
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        cx.restart("deposed");
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial("restart::restart_does_not_lose_sigterm", || check(false)),
        trial("restart::restart_during_shutdown_exits", || check(true)),
    ]
}

pub(crate) fn run(waits_for_shutdown: bool, data: PathBuf) {
    // A watchdog thread fails the test if SIGTERM is lost. The thread starts in `on_ready`, so that it inherits the runtime's signal mask
    // and cannot receive the signal itself.
    let mut config = RuntimeConfig::new("restarting", waits_for_shutdown);
    config.on_ready = Box::new(|| {
        std::thread::spawn(|| {
            std::thread::sleep(Duration::from_secs(30));
            std::process::exit(1);
        });
    });
    config.cores = vec![reactor::allowed_cores()[0]];
    config.data = Some(data);
    config.wal_options.segment_bytes = 4096;
    config.warn = |warning| eprintln!("{warning}");
    reactor::run::<Restarting>(config).unwrap();
}

fn check(waits_for_shutdown: bool) {
    let data = std::env::temp_dir().join(format!("restart-test-{}-{waits_for_shutdown}", std::process::id()));
    let mut server = Command::new(std::env::current_exe().unwrap());
    let output = server.args(["--restart", &waits_for_shutdown.to_string()]).arg(&data).output().unwrap();
    std::fs::remove_dir_all(data).unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("restarting: deposed"), "{output:?}");
    let states = String::from_utf8(output.stdout).unwrap();
    let states: Vec<_> = states.lines().collect();
    assert_eq!(states, [states[0]; RESTARTS + 1]);
}
