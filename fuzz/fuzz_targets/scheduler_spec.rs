//! Fuzzes job specifications from untrusted clients. Each specification must either be refused or produce a command
//! that has a bounded size and no NUL bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use scheduler::{COMMAND_BYTES_MAX, JobSpec};

fuzz_target!(|bytes: &[u8]| {
    if let Ok(spec) = JobSpec::parse(bytes) {
        let command = spec.command("0123456789abcdef", 1, "/");
        let words = command.args.iter().map(|arg| arg.len()).sum::<usize>();
        assert!(!command.program.contains('\0') && words <= COMMAND_BYTES_MAX + 1024);
        assert!(command.args.iter().all(|arg| !arg.contains('\0')));
    }
});
