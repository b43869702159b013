//! Uploads chunks (pieces of files) under random faults, while the nodes are about to delete abandoned copies of the same chunks.

use crate::cluster::{Cluster, NODES, config, member};
use crate::faulty_node::{Defect, FaultyConfig};
use machine::{BlobKey, NodeId};
use sha2::{Digest as _, Sha256};
use sim::{BrokenGuarantees, Faults, for_seeds};
use std::collections::BTreeSet;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(20);

/// Sends a request to a random node, and returns whether it has succeeded within two seconds.
fn request(cluster: &mut Cluster, line: &str, body: &str) -> bool {
    let alive = cluster.alive();
    let simulation = &mut cluster.simulation;
    let Some(&node) = simulation.workload().pick(&alive) else { return false };
    let client = simulation.connect(NodeId(node), member(node).http);
    let text = format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    simulation.send(client, text.as_bytes());
    let has_succeeded = (0..100).any(|_| {
        simulation.run_for(STEP);
        simulation.received(client).starts_with(b"HTTP/1.1 200")
    });
    simulation.reset(client);
    has_succeeded
}

fn upload(cluster: &mut Cluster, upload: u64, body: &str) -> Option<BlobKey> {
    let key = BlobKey(Sha256::digest(body).into());
    request(cluster, &format!("POST /api/v1/uploads/{upload}/data/0/{key}"), body).then_some(key)
}

fn copies(cluster: &mut Cluster, key: BlobKey) -> u16 {
    (0..NODES).map(|node| u16::from(cluster.simulation.stored_blobs(NodeId(node)).contains_key(&key))).sum()
}

#[test]
fn acknowledged_chunk_stays_on_a_majority_and_reaches_all_nodes() {
    for_seeds(3, |seed| {
        let mut config = FaultyConfig::new(config(), Defect::None);
        config.node.storage.result_ttl = Duration::from_secs(1);
        // The test never completes its uploads, so a jump of the wall clock would make them expire. Such jumps are disabled.
        let faults =
            Faults { disk_fails: 0, wall_jumps: false, pauses: true, flaps: true, ..Faults::disastrous() };
        let mut cluster =
            Cluster::with_config(seed, config, (NODES, NODES), faults, BrokenGuarantees::none());
        let mut kept = BTreeSet::new();
        for number in 0..16 {
            if number == 12 {
                cluster.settle().unwrap();
            }
            let body = format!("chunk {number}");
            upload(&mut cluster, number, &body);
            request(&mut cluster, &format!("DELETE /api/v1/uploads/{number}"), "");
            let pause = Duration::from_millis(cluster.simulation.workload().between(0, 2000));
            cluster.simulation.run_for(pause);
            kept.extend(upload(&mut cluster, 100 + number, &body));
            assert!(kept.iter().all(|key| copies(&mut cluster, *key) > NODES / 2), "after upload {number}");
        }
        let abandoned = upload(&mut cluster, 200, "abandoned").expect("the faults have ended");
        assert!(request(&mut cluster, "DELETE /api/v1/uploads/200", ""));
        cluster.simulation.run_for(Duration::from_secs(15));
        assert!(!kept.is_empty() && kept.iter().all(|key| copies(&mut cluster, *key) == NODES));
        assert_eq!(copies(&mut cluster, abandoned), 0);
    });
}
