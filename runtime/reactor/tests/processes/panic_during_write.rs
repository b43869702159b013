//! Tests that the panic of a core, which `run` returns as an error, does not damage the records that were already durable.

use crate::trial;
use libtest_mimic::Trial;
use machine::{ConnId, Context, Input, Recovered, Service, StorageEvent, TimerId};
use reactor::RuntimeConfig;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const RUNS: usize = 30;

/// Makes one record durable, and panics while another record is being written into the same block. Its configuration is the number
/// of earlier runs.
struct Panicking {
    missing_records: usize,
}

impl Service for Panicking {
    type Config = usize;
    type Message = ();

    fn start(runs: &usize, _: &mut impl Context<Message = ()>) -> Self {
        Self { missing_records: *runs }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.missing_records -= usize::from(matches!(stored, Recovered::Record(b"durable")));
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        assert_eq!(self.missing_records, 0);
        cx.append_record(b"durable");
    }

    fn on_storage(&mut self, _: StorageEvent, cx: &mut impl Context<Message = ()>) {
        cx.append_record(&[1; 20_000]);
        cx.set_timer(TimerId(0), Duration::from_micros(1));
    }

    fn on_timer(&mut self, _: TimerId, _: &mut impl Context<Message = ()>) {
        // A panic hook would give the write time to complete.
        std::panic::resume_unwind(Box::new("planted"));
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial("panic_during_write::durable_records_survive", check)]
}

pub(crate) fn run(data: &Path) {
    for runs in 0..RUNS {
        let mut config = RuntimeConfig::new("panicking", runs);
        config.cores = reactor::allowed_cores()[..1].to_vec();
        config.data = Some(data.into());
        config.wal_options.segment_bytes = 1 << 20;
        assert_eq!(reactor::run::<Panicking>(config).err().unwrap().sentence, "a core panicked: planted");
    }
}

fn check() {
    let data = format!("{}/panic-during-write-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let mut program = Command::new(std::env::current_exe().unwrap());
    // With this variable, glibc overwrites the memory that it frees.
    let output = program.args(["--panic-during-write", &data]).env("MALLOC_PERTURB_", "90").output().unwrap();
    std::fs::remove_dir_all(data).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
