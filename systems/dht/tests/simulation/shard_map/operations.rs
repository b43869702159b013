//! Tests the `SHARDING` subcommands that plan slot moves, rebalance slots, drain a shard of its slots, and remove a shard.

use super::operator::{A, B, C, KEYS, MS, for_operators, items};
use crate::resp::Reply;
use serde_json::json;

#[test]
fn a_plan_counts_keys_and_warns_and_mistakes_change_nothing() {
    for_operators(1, |operator| {
        operator.form(&[A[0]]);
        assert_eq!(operator.sharding(A[0], "REBALANCE")["moves"], json!([]));
        operator.expect_error(A[0], "SHARDING DRAIN a", "no other shard");
        operator.expect_error(A[0], "SHARDING REMOVE a", "the only shard");
        operator.start(B[0], Some(A[0]));
        operator.settle();
        operator.write_keys(A[0]);
        let plan = operator.sharding(B[0], "DRAIN a DRYRUN");
        assert_eq!(plan["moves"], json!([{ "source": "a", "target": "b", "slots": 16384, "keys": KEYS }]));
        assert_eq!(plan["needs_confirmation"], true);
        assert!(plan["warnings"].to_string().contains("shard b cannot survive"), "{plan}");
        for (words, error) in [
            ("REBALANCE", "CROSSSLOT"),
            ("REBALANCE CONFIRM RATE -1", "the rate must be"),
            ("REBALANCE CONFIRM RATE", "syntax error"),
            ("REBALANCE CONFIRM INCLUDE x", "no shard named"),
            ("DRAIN a CONFIRM INCLUDE b", "syntax error"),
            ("DRAIN x", "no shard named"),
            ("REMOVE a", "drain it first"),
        ] {
            operator.expect_error(B[0], &format!("SHARDING {words}"), error);
        }
        assert!(operator.sharding(B[0], "CANCEL")["id"].is_null());
        assert_eq!(operator.slots(A[0]), [16384, 0]);
    });
}

#[test]
fn an_operation_that_would_evict_keys_needs_confirmation() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[A[0], B[0]]);
        // Each shard has about 15 kB of keys.
        for (limit, policy, evicts) in [
            ("0", "allkeys-lru", false),
            ("1mb", "allkeys-lru", false),
            ("29000", "noeviction", false),
            ("29000", "allkeys-lru", true),
        ] {
            let setting = format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}");
            assert_eq!(operator.ask(B[0], &setting), Reply::ok());
            operator.run_for(500 * MS);
            let plan = operator.sharding(A[0], "DRAIN a DRYRUN");
            assert!(plan["evicts"] == evicts && plan["needs_confirmation"] == evicts, "{setting}: {plan}");
        }
        operator.expect_error(A[0], "SHARDING DRAIN a", "shard b will evict keys");
        assert_eq!(operator.slots(A[0]), [8192, 8192]);
        operator.operate(A[0], "DRAIN a");
        operator.run_until("keys are evicted", |operator| operator.count_keys(B[0]) < KEYS);
    });
}

#[test]
fn a_slow_operation_can_be_cancelled_or_sped_up() {
    for_operators(1, |operator| {
        operator.form(&[A[0], B[0], C[0]]);
        operator.write_keys(A[0]);
        let plan = operator.sharding(C[0], "DRAIN a RATE 100 CONFIRM");
        operator.run_for(2000 * MS);
        operator.expect_error(B[0], "SHARDING REBALANCE", "the drain of shard a is running");
        operator.expect_error(B[0], "SHARDING REMOVE a", "takes part in the running operation");
        assert_eq!(operator.sharding(B[0], "CANCEL")["id"], plan["id"]);
        operator.restart(A[0]);
        operator.await_end(&plan);
        assert_eq!(operator.sharding(B[0], "STATUS")["last_operation"]["cancelled"], true);
        assert!(operator.slots(B[0])[0] > 0);
        let plan = operator.sharding(C[0], "DRAIN a RATE 10 CONFIRM");
        operator.run_for(1000 * MS);
        assert_eq!(operator.operate(B[0], "DRAIN a RATE 0")["id"], plan["id"]);
        assert_eq!(operator.slots(B[0]), [0, 8192, 8192]);
        assert_eq!(operator.count_keys(C[0]), KEYS);
    });
}

#[test]
fn a_drained_shard_forwards_and_gets_slots_only_on_request() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[A[0], B[0], C[0]]);
        let plan = operator.operate(C[0], "DRAIN b");
        assert!(items(&plan["moves"]).iter().all(|order| order["source"] == "b"), "{plan}");
        assert_eq!(operator.sharding(B[0], "REBALANCE")["moves"], json!([]));
        assert_eq!(operator.count_keys(B[0]), KEYS);
        operator.operate(B[0], "REBALANCE INCLUDE b");
        assert_eq!(operator.slots(B[0])[1], 5461);
        assert_eq!(operator.count_keys(A[0]), KEYS);
    });
}

#[test]
fn the_coordinator_is_drained_and_removed_while_leaders_fail() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[A, B, C].concat());
        let plan = operator.sharding(C[1], "DRAIN a RATE 5000");
        for _ in 0..6 {
            let calm = operator.sim.workload().below(1200) as u32;
            operator.run_for(calm * MS);
            let shard = *operator.sim.workload().pick(&[A, A, B, C]).expect("there are shards");
            let leader = operator.leader(&shard);
            operator.restart(leader);
        }
        operator.await_end(&plan);
        operator.settle();
        operator.sim.kill(A[2]);
        let leader = operator.leader(&A);
        operator.sharding(leader, "REMOVE a");
        A[..2].iter().for_each(|host| operator.expect_failure(*host, "shard a has been removed"));
        operator.restart(A[2]);
        operator.expect_failure(A[2], "shard a has been removed");
        [B, C].concat().into_iter().for_each(|host| operator.restart(host));
        operator.operate(B[2], "DRAIN b");
        assert_eq!(operator.slots(C[0]), [0, 16384]);
        assert_eq!(operator.count_keys(C[0]), KEYS);
    });
}
