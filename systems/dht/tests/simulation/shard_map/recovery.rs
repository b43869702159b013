//! Tests `REPLICATION RECOVER` on shards that have permanently lost a majority of their nodes.

use super::operator::{A, B, C, KEYS, MS, Operator, for_operators};
use crate::resp::{Bytes, Reply};
use machine::NodeId;

#[track_caller]
fn recover(operator: &mut Operator<'_>, host: NodeId) {
    let old = operator.view(host).cluster;
    operator.run_for(3000 * MS);
    // The node may restart before it has replied.
    assert_eq!(operator.ask_once(host, "REPLICATION RECOVER").unwrap_or(Reply::ok()), Reply::ok());
    operator.run_until("the node has a new group", |operator| operator.view(host).cluster != old);
    operator.settle();
}

/// Tries to overwrite every key, and returns the keys whose writes were acknowledged.
fn overwrite(operator: &mut Operator<'_>, host: NodeId, value: &str) -> Vec<usize> {
    (0..KEYS)
        .filter(|key| operator.ask_once(host, &format!("SET {key} {value}")) == Some(Reply::ok()))
        .collect()
}

#[track_caller]
fn assert_values(operator: &mut Operator<'_>, host: NodeId, keys: &[usize], value: &str) {
    assert!(!keys.is_empty(), "no write was acknowledged");
    for key in keys {
        assert_eq!(operator.ask(host, &format!("GET {key}")), Reply::Bulk(Bytes::new(value)), "key {key}");
    }
}

#[test]
fn a_cancellation_waits_for_the_target_if_the_source_was_recovered() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[&[C[0]], &A[..]].concat());
        operator.start(B[0], Some(C[0]));
        operator.settle();
        operator.sim.kill(A[2]);
        operator.settle();
        let plan = operator.sharding(C[0], "DRAIN a RATE 5000");
        operator.run_for(100 * MS);
        operator.sim.kill(C[0]);
        operator.run_for(1500 * MS);
        A[..2].iter().for_each(|host| operator.sim.kill(*host));
        let moved = overwrite(operator, B[0], "new");
        operator.sim.kill(B[0]);
        [C[0], A[2]].into_iter().for_each(|host| operator.restart(host));
        recover(operator, A[2]);
        operator.sharding(C[0], "CANCEL");
        let accepted = overwrite(operator, A[2], "doomed");
        assert!(moved.iter().all(|key| !accepted.contains(key)), "the source serves slots that have left it");
        operator.restart(B[0]);
        operator.await_end(&plan);
        assert_values(operator, C[0], &moved, "new");
        assert_eq!(operator.count_keys(C[0]), KEYS);
    });
}

#[test]
fn a_recovered_target_does_not_replace_the_keys_of_the_source_with_its_old_copies() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[&[A[0]], &B[..]].concat());
        operator.sim.kill(B[2]);
        operator.settle();
        operator.operate(A[0], "DRAIN b");
        let plan = operator.sharding(A[0], "REBALANCE INCLUDE b RATE 1 CONFIRM");
        B[..2].iter().for_each(|host| operator.sim.kill(*host));
        let kept = overwrite(operator, A[0], "new");
        operator.restart(B[2]);
        recover(operator, B[2]);
        operator.sharding(A[0], "REBALANCE INCLUDE b RATE 0");
        operator.await_end(&plan);
        assert_values(operator, B[2], &kept, "new");
    });
}

#[test]
fn a_recovered_shard_accepts_no_write_until_its_slots_are_confirmed() {
    for coordinator in [A[0], B[0]] {
        for_operators(1, |operator| {
            let mut hosts = [A[0], A[1], A[2], B[0]];
            hosts.sort_by_key(|host| *host != coordinator);
            operator.form_with_keys(&hosts);
            operator.sim.kill(A[2]);
            operator.settle();
            operator.operate(B[0], "DRAIN a");
            [A[0], A[1], B[0]].into_iter().for_each(|host| operator.sim.kill(host));
            operator.restart(A[2]);
            recover(operator, A[2]);
            assert_eq!(overwrite(operator, A[2], "doomed"), [0; 0]);
            operator.restart(A[2]);
            operator.settle();
            for request in ["EVAL redis.call('SET','0','doomed') 0", "FLUSHALL", "ACL SETUSER carol on"] {
                assert_eq!(operator.ask_once(A[2], request), None, "{request}");
            }
            operator.restart(B[0]);
            operator.settle();
            assert_eq!(operator.count_keys(A[2]), KEYS);
        });
    }
}

#[test]
fn a_recovered_coordinator_keeps_the_first_user_that_it_accepts() {
    for_operators(4, |operator| {
        operator.form(&[&A[..], &[B[0]]].concat());
        operator.run_for(1000 * MS);
        operator.sim.kill(A[2]);
        operator.settle();
        for user in ["alice", "bob"] {
            assert_eq!(operator.ask(B[0], &format!("ACL SETUSER {user} on")), Reply::ok());
        }
        [A[0], A[1], B[0]].into_iter().for_each(|host| operator.sim.kill(host));
        operator.restart(A[2]);
        recover(operator, A[2]);
        operator.restart(B[0]);
        assert_eq!(operator.ask(A[2], "ACL SETUSER carol on"), Reply::ok());
        operator.settle();
        operator.run_for(1000 * MS);
        assert_eq!(operator.ask(B[0], "ACL DELUSER alice bob carol"), Reply::Integer(3));
    });
}

#[test]
fn a_survivor_keeps_the_slots_of_its_shard() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[A, B].concat());
        // The last host of each shard survives. Order shard `b` so that its survivor is the node that created the shard. In shard `a`, the
        // survivor is a node that joined later.
        let mut founder_last = B;
        founder_last.sort_by_key(|host| operator.view(*host).node == 1);
        for shard in [founder_last, A] {
            shard[..2].iter().for_each(|host| operator.sim.kill(*host));
            recover(operator, shard[2]);
            operator.restart(shard[1]);
            operator.expect_failure(shard[1], "replaced by `dht cluster recover`");
            operator.wipe(shard[0]);
            operator.start(shard[0], Some(A[2]));
            operator.settle();
        }
        operator.operate(B[0], "DRAIN a");
        assert_eq!(operator.count_keys(A[0]), KEYS);
    });
}

#[test]
fn a_recovered_coordinator_continues_from_the_maps_that_it_has_missed() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[&A[..], &[B[0]]].concat());
        operator.sim.kill(A[2]);
        operator.start(C[0], Some(B[0]));
        operator.settle();
        operator.operate(B[0], "REBALANCE");
        let slots = operator.slots(B[0]);
        [A[0], A[1], B[0], C[0]].into_iter().for_each(|host| operator.sim.kill(host));
        operator.restart(A[2]);
        recover(operator, A[2]);
        assert_eq!(operator.ask_once(A[2], "SHARDING CANCEL"), None);
        [B[0], C[0]].into_iter().for_each(|host| operator.restart(host));
        operator.settle();
        assert_eq!(operator.slots(A[2]), slots);
        operator.operate(C[0], "DRAIN b");
        assert_eq!(operator.count_keys(A[2]), KEYS);
    });
}

#[test]
fn a_recovered_coordinator_keeps_the_slots_of_a_shard_that_it_knows_as_empty_or_not_at_all() {
    for is_known in [true, false] {
        for_operators(1, |operator| {
            operator.form(&[&A[..], &B[..usize::from(is_known)]].concat());
            operator.run_for(1000 * MS);
            let absent = operator.view(A[2]).node;
            operator.sim.kill(A[2]);
            operator.start(B[0], Some(A[0]));
            operator.settle();
            operator.write_keys(A[0]);
            if !is_known {
                assert_eq!(operator.ask_once(A[0], "SHARDING REBALANCE CONFIRM"), None);
                let leader = operator.leader(&A);
                assert_eq!(operator.ask(leader, &format!("REPLICATION REMOVE {absent}")), Reply::ok());
            }
            let moved = operator.operate(A[0], "REBALANCE")["moves"][0]["keys"].clone();
            [A[0], A[1], B[0]].into_iter().for_each(|host| operator.sim.kill(host));
            operator.restart(A[2]);
            recover(operator, A[2]);
            operator.run_for(10_000 * MS);
            let written = overwrite(operator, A[2], "new");
            assert_eq!(written.is_empty(), is_known);
            operator.start(B[0], Some(A[2]));
            if !is_known {
                // The survivor stops, and its disk keeps the writes.
                operator.expect_failure(A[2], "lack a newer shard");
                operator.sim.kill(B[0]);
                operator.restart(A[2]);
                assert_values(operator, A[2], &written, "new");
                operator.wipe(A[2]);
                operator.restart(B[0]);
                operator.start(A[2], Some(B[0]));
                recover(operator, A[2]);
            }
            operator.settle();
            operator.run_for(1000 * MS);
            assert_eq!(operator.slots(A[2]), [8192, 8192]);
            operator.operate(A[2], "DRAIN b");
            assert_eq!(operator.count_keys(A[2]), moved);
        });
    }
}

#[test]
fn a_recovered_coordinator_stops_waiting_for_an_empty_shard_that_is_removed() {
    for_operators(1, |operator| {
        operator.form(&[&A[..], &[B[0]]].concat());
        operator.run_for(1000 * MS);
        [A[0], A[1], B[0]].into_iter().for_each(|host| operator.sim.kill(host));
        recover(operator, A[2]);
        assert_eq!(operator.ask_once(A[2], "SHARDING CANCEL"), None);
        operator.sharding(A[2], "REMOVE b");
        assert!(operator.sharding(A[2], "CANCEL")["id"].is_null());
        operator.write_keys(A[2]);
    });
}

#[test]
fn a_recovered_coordinator_removes_several_lost_shards_without_slots() {
    for_operators(1, |operator| {
        operator.form(&[&A[..], &[B[0], C[0]]].concat());
        operator.run_for(1000 * MS);
        [A[0], A[1], B[0], C[0]].into_iter().for_each(|host| operator.sim.kill(host));
        recover(operator, A[2]);
        assert_eq!(operator.ask_once(A[2], "SHARDING REMOVE b"), None);
        operator.sharding(A[2], "REMOVE c");
        operator.write_keys(A[2]);
        assert_eq!(operator.slots(A[2]), [16384]);
    });
}

#[test]
fn a_coordinator_without_disks_is_recovered_empty() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[A[0], B[0]]);
        assert_eq!(operator.ask(A[0], "ACL SETUSER alice on"), Reply::ok());
        let users = operator.ask(A[0], "ACL USERS");
        let kept = operator.sharding(A[0], "DRAIN b DRYRUN")["moves"][0]["keys"].clone();
        operator.wipe(A[0]);
        operator.restart(A[0]);
        recover(operator, A[0]);
        assert_eq!(operator.count_keys(A[0]), kept);
        operator.operate(B[0], "DRAIN b");
        assert_eq!(operator.count_keys(B[0]), kept);
        assert_eq!(operator.ask(A[0], "ACL USERS"), users);
    });
}

#[test]
fn an_operation_ends_after_its_source_or_its_target_is_recovered_empty() {
    for_operators(2, |operator| {
        operator.form_with_keys(&[A[0], B[0]]);
        let plan = operator.sharding(A[0], "DRAIN b RATE 5000");
        let calm = operator.sim.workload().between(100, 3000) as u32;
        operator.run_for(calm * MS);
        let lost = [A[0], B[0]][operator.sim.seed() as usize % 2];
        operator.wipe(lost);
        operator.restart(lost);
        recover(operator, lost);
        operator.await_end(&plan);
        assert_eq!(operator.slots(B[0]), [16384, 0]);
        operator.write_keys(B[0]);
        assert_eq!(operator.count_keys(A[0]), KEYS);
    });
}
