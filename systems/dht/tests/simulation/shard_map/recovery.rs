//! Tests `REPLICATION RECOVER` on shards that have permanently lost a majority of their nodes.

use super::operator::{A, B, C, KEYS, MS, Operator, for_operators};
use crate::resp::Reply;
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
