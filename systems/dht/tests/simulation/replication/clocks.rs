//! Steps of the wall clocks of one node or of all nodes, with failovers and restarts.

use super::cluster::{HOSTS, MS, for_clusters_of};
use crate::clocks::Expiring;
use sim::Faults;

#[test]
fn keys_expire_on_time_and_for_good_across_clock_steps_and_failovers() {
    let coverage = for_clusters_of(3, 6, Faults::none(), |cluster| {
        cluster.form(3);
        for _ in 0..3 {
            let (leader, followers) = cluster.roles();
            Expiring::on(cluster.sim, leader).see_keys_expired();
            let groups: [&[_]; 4] = [&[leader], &followers[..1], &HOSTS[..3], &[]];
            let failing = cluster.pick(&groups);
            failing.iter().for_each(|host| cluster.sim.power_cut(*host));
            let stepped = cluster.pick(&groups[..3]);
            cluster.sim.step_clocks(stepped);
            if failing == [leader] {
                cluster.run_until("another node leads", |cluster| cluster.leader().is_some());
                cluster.count("failover");
            }
            cluster.settle();
            let (leader, _) = cluster.roles();
            Expiring::on(cluster.sim, leader).check_lifetimes();
        }
        cluster.common_data();
    });
    coverage.assert_all(&["clock set back", "clock set forward", "failover"]);
}

#[test]
fn all_nodes_report_the_node_whose_clock_is_far_off() {
    for_clusters_of(3, 3, Faults::none(), |cluster| {
        cluster.form(3);
        let wrong = HOSTS[cluster.sim.seed() as usize % 3];
        let node = cluster.view(wrong).node;
        for (step_seconds, error) in [(2, None), (3598, Some(3600)), (-3660, Some(-60)), (60, None)] {
            cluster.move_wall(wrong, step_seconds * 1_000_000);
            cluster.run_for(2500 * MS);
            for member in cluster.members().into_iter().flat_map(|host| cluster.view(host).members) {
                assert_eq!(member.clock_error_seconds, error.filter(|_| member.node == node));
            }
        }
    });
}
