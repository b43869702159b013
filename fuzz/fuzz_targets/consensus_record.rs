//! A record of a group as it may lie on a disk that lost or changed some of it: read, or refused. What is read here is
//! behind the log's own checksum, so that it is only asked to end nobody's process as it is read.
#![no_main]

use consensus::{Config, Group};
use libfuzzer_sys::fuzz_target;
use machine::{NodeId, Seed};

fuzz_target!(|bytes: &[u8]| {
    let me = NodeId(0);
    let mut group = Group::with_identity(me, &[me, NodeId(1)], Config::default(), Seed::new(7));
    let _ = group.on_replay(bytes);
});
