//! Tests how nodes create and join shards. Shard `a` is the coordinator, which maintains the shard map.

use super::operator::{A, B, C, KEYS, MS, for_operators};

#[test]
fn concurrent_founders_form_one_shard_through_any_node() {
    for_operators(1, |operator| {
        operator.form(&A);
        for index in 0..3 {
            operator.start(B[index], Some(A[index]));
            operator.start(C[index], Some(B[index]));
        }
        operator.settle();
        assert_eq!(operator.slots(C[2]), [16384, 0, 0]);
        operator.run_for(1000 * MS);
        let commits = [A, B, C].map(|shard| operator.view(shard[0]).committed);
        operator.run_for(3000 * MS);
        assert_eq!(
            [A, B, C].map(|shard| operator.view(shard[0]).committed),
            commits,
            "an idle cluster logs nothing"
        );
    });
}

#[test]
fn a_shard_is_founded_again_if_its_founder_dies() {
    for_operators(3, |operator| {
        operator.form(&[A[0]]);
        let committed = operator.view(A[0]).committed;
        operator.start(B[0], Some(A[0]));
        operator.run_until("the map has changed", |operator| operator.view(A[0]).committed > committed);
        let lifetime = operator.sim.workload().below(3).pow(4) as u32;
        operator.run_for(lifetime * 60 * MS);
        operator.sim.power_cut(B[0]);
        operator.start(B[1], Some(A[0]));
        operator.start(B[2], Some(A[0]));
        operator.settle();
        operator.restart(B[0]);
        operator.run_until("the founder has joined", |operator| operator.view(B[0]).node == 3);
        operator.settle();
    });
}

#[test]
fn learners_found_their_shard_again_if_its_only_voter_dies() {
    for_operators(2, |operator| {
        operator.form(&[A[0], B[0]]);
        B[1..].iter().for_each(|host| operator.start(*host, Some(A[0])));
        operator.run_until("both nodes have joined", |operator| {
            B.iter().all(|host| operator.view(*host).node > 0)
        });
        let lifetime = operator.sim.workload().below(200) as u32;
        operator.run_for(lifetime * MS);
        operator.sim.power_cut(B[0]);
        operator.settle();
    });
}

#[test]
fn shards_form_although_nodes_restart_meanwhile() {
    for_operators(1, |operator| {
        operator.form(&A);
        B.into_iter().for_each(|host| operator.start(host, Some(A[1])));
        for _ in 0..8 {
            let calm = operator.sim.workload().below(400) as u32;
            operator.run_for(calm * MS);
            let host = *operator.sim.workload().pick(&[A, B].concat()).expect("there are hosts");
            operator.restart(host);
        }
        operator.settle();
        assert_eq!(operator.slots(B[0]), [16384, 0]);
    });
}

#[test]
fn without_the_coordinator_nodes_join_and_restart_but_found_no_shard() {
    for_operators(1, |operator| {
        operator.form(&[A[0], B[0]]);
        operator.sim.power_cut(A[0]);
        operator.restart(B[0]);
        operator.start(B[1], Some(B[0]));
        operator.start(B[2], Some(B[1]));
        operator.settle();
        operator.wipe(B[1]);
        operator.start(B[1], Some(A[0]));
        operator.settle();
        operator.start(C[0], Some(B[2]));
        operator.run_for(3000 * MS);
        assert_eq!(operator.view(C[0]).node, 0);
        // The coordinator was down when the other members of shard `b` joined, so its map lists only `B[0]`. After this power cut, the map
        // has no running member of that shard.
        operator.sim.power_cut(B[0]);
        operator.restart(A[0]);
        operator.settle();
    });
}

#[test]
fn wiped_nodes_wait_for_the_leader_of_their_shard() {
    for_operators(1, |operator| {
        operator.form_with_keys(&[&A[..], &B, &[C[0]]].concat());
        for (shard, seed) in [(A, None), (B, Some(A[0]))] {
            shard.into_iter().for_each(|host| operator.sim.kill(host));
            operator.wipe(shard[0]);
            operator.start(shard[0], seed);
            operator.run_for(7000 * MS);
            assert_eq!(operator.view(shard[0]).node, 0);
            shard[1..].iter().for_each(|host| operator.restart(*host));
            operator.settle();
        }
        assert_eq!(operator.count_keys(A[0]), KEYS);
    });
}

#[test]
fn a_wiped_first_node_that_has_created_a_cluster_stops_when_another_shard_returns() {
    for_operators(1, |operator| {
        operator.form(&[A[0], B[0]]);
        operator.sim.kill(B[0]);
        operator.wipe(A[0]);
        operator.form(&[A[0]]);
        operator.restart(B[0]);
        operator.expect_failure(A[0], "belongs to another cluster");
    });
}
