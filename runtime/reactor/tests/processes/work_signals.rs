//! Tests the signals of blocking work, and of the programs that it starts, with a server in a new process.

use crate::trial;
use libtest_mimic::Trial;
use machine::{ConnId, Context, Input, Instant, Parcel, Service, Ticket, Work};
use reactor::RuntimeConfig;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

/// The number of seconds after which SIGALRM ends a server that has lost SIGTERM.
const WATCHDOG_SECONDS: u32 = 60;

/// Runs [`start_programs`] as blocking work, and finishes when it has both the result and the request to shut down.
struct Starter {
    events_left: usize,
}

impl Starter {
    fn count_event(&mut self, cx: &mut impl Context) {
        self.events_left -= 1;
        if self.events_left == 0 {
            cx.shutdown_complete();
        }
    }
}

impl Service for Starter {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        cx.run_blocking(Ticket(0), Work::new(|| Parcel::new(start_programs(), 0)));
        Self { events_left: 2 }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_work_done(&mut self, _: Ticket, result: Parcel, cx: &mut impl Context<Message = ()>) {
        let masks: [String; 2] = result.open().unwrap();
        assert_eq!(masks, ["SigBlk:\t0000000000000000\n"; 2]);
        self.count_event(cx);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        self.count_event(cx);
    }
}

/// Returns the signal masks of two children, which start before and after this thread has received SIGTERM.
fn start_programs() -> [String; 2] {
    let before = mask_of_child();
    let mut sleeper = Command::new("sleep").arg(WATCHDOG_SECONDS.to_string()).spawn().unwrap();
    // SAFETY: the process is our unreaped child, so its PID has not been reused.
    unsafe { libc::kill(sleeper.id().cast_signed(), libc::SIGTERM) };
    assert_eq!(sleeper.wait().unwrap().signal(), Some(libc::SIGTERM));
    // The kernel may deliver a signal for the process to this thread. `raise` forces that case.
    // SAFETY: `raise` has no preconditions.
    unsafe { libc::raise(libc::SIGTERM) };
    [before, mask_of_child()]
}

fn mask_of_child() -> String {
    let output = Command::new("grep").args(["SigBlk", "/proc/self/status"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial("work_signals::children_block_no_signals_and_the_runtime_receives_sigterm", check)]
}

pub(crate) fn run() {
    // SAFETY: the set is initialised before use. Emptying the mask makes the test independent of the program that runs it.
    unsafe {
        let mut none = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
        libc::alarm(WATCHDOG_SECONDS);
    }
    let mut config = RuntimeConfig::new("starter", ());
    config.cores = reactor::allowed_cores()[..1].to_vec();
    config.hot_upgrade = true;
    config.must_complete = true;
    assert_eq!(reactor::run::<Starter>(config).unwrap()[0].events_left, 0);
}

fn check() {
    let output = Command::new(std::env::current_exe().unwrap()).arg("--work-signals").output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
