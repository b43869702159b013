//! Feeds arbitrary bytes, in arbitrary pieces, to the balancer as a replica's response to a health check. Nothing may panic, and the check
//! must have exactly one result.
#![no_main]

use balancer::{HealthCheck, Probes, ReplicaInstance};
use libfuzzer_sys::fuzz_target;
use machine::{Address, Input, Instant};

type TestContext = sim::recording_context::RecordingContext<balancer::Message>;

fuzz_target!(|data: &[u8]| {
    let Some((size, bytes)) = data.split_first() else { return };
    let (mut probes, mut cx) = (Probes::default(), TestContext::default());
    let replica = ReplicaInstance::new(1, 1);
    let (at, check) = (Address::Ip(([127, 0, 0, 1], 1).into()), HealthCheck::heartbeat());
    probes.check_health(replica, at, &check, Instant::ZERO, &mut cx);
    let conn = cx.nth(0).expect("the probe has opened a connection");
    let (mut left, mut results) = (Vec::new(), 0);
    for piece in bytes.chunks(usize::from(*size).max(1)) {
        left.extend_from_slice(piece);
        let mut input = Input::lent(&left, Instant::ZERO, None);
        results += usize::from(probes.on_bytes(conn, &mut input, &mut cx).is_some());
        let rest = input.bytes().len();
        left.drain(..left.len() - rest);
    }
    results += usize::from(probes.on_close(conn, &mut cx).is_some());
    assert_eq!(results, 1, "a check should have exactly one result");
    assert!(!probes.has(conn) && cx.open.is_empty());
});
