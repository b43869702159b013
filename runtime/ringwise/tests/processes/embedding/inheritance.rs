//! The threads and programs that a task starts inherit nothing from the runtime.

use super::End::Status;
use ringwise::app::{App, Core};
use ringwise::task::try_spawn_blocking;
use ringwise::{Runtime, spawn_blocking};
use std::process::Command;
use std::thread;

super::cases! {
    children_of_an_app_keep_their_cpus_and_signals => Status(0), "";
    named_cpus_pin_the_cores_but_not_blocking_work => Status(0), "";
    app_can_request_adaptive_pinning => Status(0), "";
}

/// Returns the CPUs and the blocked and ignored signals of a new child process.
pub(super) fn inherited() -> String {
    let mut grep = Command::new("grep");
    grep.args(["-E", "^(SigBlk|SigIgn|Cpus_allowed_list)", "/proc/self/status"]);
    String::from_utf8(grep.output().unwrap().stdout).unwrap()
}

fn children_of_an_app_keep_their_cpus_and_signals() {
    let before: &str = inherited().leak();
    let main = async move |core: Core| {
        assert!(core.call_all(|()| inherited()).await.iter().all(|found| found == before));
        assert_eq!(thread::spawn(inherited).join().unwrap(), before);
        assert_eq!(try_spawn_blocking(inherited).await?, before);
        Ok(())
    };
    Runtime::new(App::new().main(main)).hot_upgrade().serve().unwrap();
    ringwise::block_on(async { main(Core::current()).await }).unwrap().unwrap();
    assert_eq!(inherited(), before);
}

fn named_cpus_pin_the_cores_but_not_blocking_work() {
    let before = inherited();
    super::serve(async move |_| {
        assert_eq!(reactor::allowed_cores().len(), 1);
        assert_eq!(spawn_blocking(inherited).await?, before);
        Ok(())
    });
}

fn app_can_request_adaptive_pinning() {
    let expected = if reactor::has_cpu_quota() { reactor::allowed_cores().len() } else { 1 };
    let app = App::with_state(move || assert_eq!(reactor::allowed_cores().len(), expected));
    Runtime::new(app).adaptive_pinning().block_on(async {}).unwrap();
}
