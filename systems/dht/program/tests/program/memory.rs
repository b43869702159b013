//! Checks that a small cache stays within the sizing rule of docs/operate/sizing.md.

use crate::PROGRAM;
use cli_testing::Program;
use std::io::{Read as _, Write as _};
use std::process::Command;

const MIB: usize = 1 << 20;

fn anonymous_bytes(server: &Program) -> usize {
    let text =
        std::fs::read_to_string(format!("/proc/{}/status", server.child.id())).expect("the process runs");
    let kib =
        text.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix(" kB")?.trim().parse().ok());
    kib.map(|kib: usize| kib << 10).expect("the kernel reports RssAnon")
}

/// Replaces the contents of a cache of 100 MiB several times with values of mixed sizes. Returns the peak growth of the process in MiB.
fn growth_mib(command: &mut Command) -> usize {
    command.args(["--port", "0", "--log-level", "error", "--cores", "0"]);
    let server =
        Program::start(command.args(["--max-memory", "100mb", "--max-memory-policy", "allkeys-random"]));
    let mut stream = server.connect("resp");
    let idle = anonymous_bytes(&server);
    let mut peak = idle;
    for key in 0..1500_usize {
        let value = vec![b'v'; 20_000 + key * key * 7919 % 400_009];
        let mut request = Vec::new();
        wire::resp::write_request(&mut request, &[b"SET", &key.to_le_bytes(), &value]);
        stream.write_all(&request).expect("the server reads");
        let mut reply = [0; 5];
        stream.read_exact(&mut reply).expect("the server replies");
        assert_eq!(&reply, b"+OK\r\n");
        peak = peak.max(anonymous_bytes(&server));
    }
    (peak - idle) / MIB
}

#[test]
fn values_of_mixed_sizes_waste_little_memory() {
    let growth = growth_mib(Command::new(PROGRAM).arg("serve"));
    assert!(growth < 115, "{growth} MiB");
}

#[test]
fn the_log_and_snapshots_need_little_memory() {
    let directory = format!("{}/memory-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    // With `batch`, the writes run ahead of the disk, so the log's queue grows.
    let options = ["serve", "--data", &directory, "--durability", "batch"];
    let growth = growth_mib(Command::new(PROGRAM).args(options));
    std::fs::remove_dir_all(directory).expect("the server has created the directory");
    assert!(growth < 135, "{growth} MiB");
}
