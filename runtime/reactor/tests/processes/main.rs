//! Tests that need a process of their own, with its own signals and limits, or with a supervisor that is forked before any thread exists.
//! Each such process is another run of this program.

mod cluster;
mod locked_memory;
mod panic_during_write;
mod restart;
mod start;
mod supervisor;
mod work_signals;

use libtest_mimic::{Arguments, Trial};

fn main() {
    if let Ok(part) = std::env::var(supervisor::PART) {
        return supervisor::run(&part);
    }
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--node", ..] => cluster::node::run(&words[1..]),
        ["--locked-memory", user, limit, cores] => {
            locked_memory::run(user.parse().unwrap(), limit.parse().unwrap(), cores.parse().unwrap());
        }
        ["--panic-during-write", data] => panic_during_write::run(data.as_ref()),
        ["--restart", waits_for_shutdown, data] => restart::run(*waits_for_shutdown == "true", data.into()),
        ["--start", what, data] => start::run(what, data.into()),
        ["--work-signals"] => work_signals::run(),
        _ => {
            let trials = [
                cluster::trials(),
                locked_memory::trials(),
                panic_during_write::trials(),
                restart::trials(),
                start::trials(),
                supervisor::trials(),
                work_signals::trials(),
            ];
            // The cluster tests share one directory, and the nodes need the CPUs.
            let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
            libtest_mimic::run(&arguments, trials.into_iter().flatten().collect()).exit();
        }
    }
}

/// Creates a trial that fails if `test` panics.
fn trial(name: &str, test: fn()) -> Trial {
    Trial::test(name, move || {
        test();
        Ok(())
    })
}
