//! Fuzzes the replay of a consensus record that was truncated or corrupted on disk. The log's checksum normally detects
//! such damage first, so the only requirement is that the record is accepted or refused without a panic.
#![no_main]

use consensus::{Config, Group};
use libfuzzer_sys::fuzz_target;
use machine::{NodeId, Seed};

fuzz_target!(|bytes: &[u8]| {
    let me = NodeId(0);
    let mut group = Group::with_identity(me, &[me, NodeId(1)], Config::default(), Seed::new(7));
    let _ = group.on_replay(bytes);
});
