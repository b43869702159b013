//! The faults that the simulator applies to files and datagrams.

use crate::support::{abandon, trial};
use libtest_mimic::Trial;
use machine::errno::{EIO, ENOSPC};
use ringwise::app::{App, AppService};
use ringwise::fs::{self, File};
use ringwise::net::UdpSocket;
use ringwise::sim::{Faults, Setup, Simulation};
use ringwise::{CoreId, NodeId, sleep, spawn, timeout};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

type Sim<S = ()> = Simulation<AppService<S>>;

const NODE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

pub(super) fn trials() -> [Trial; 7] {
    [
        trial("task_io::power_cut_tears_only_unsynced_writes", torn_writes),
        trial("task_io::faults_of_the_disk_reach_files", disk_faults),
        trial("task_io::dropped_changes_precede_a_retry", dropped_changes),
        trial("task_io::failed_sync_loses_writes_despite_a_retry", retried_sync),
        trial("task_io::successful_sync_hides_no_failure_of_another", hidden_sync_failures),
        trial("task_io::datagrams_are_lost_duplicated_and_reordered", network_faults),
        trial("task_io::broadcast_reaches_all_nodes", broadcast),
    ]
}

fn torn_writes() {
    let app = App::new().main(async |_| {
        let file = File::options().write(true).open("/data/log").await?;
        Ok(file.write_all_at(&[2; 1024], 512).await?)
    });
    let mut outcomes = BTreeSet::new();
    for seed in 0..300 {
        let mut sim = Sim::new(seed, Setup::new(app.clone()));
        sim.write_file(NODE, "data/log", [1; 1024]);
        sim.run_until(|sim| sim.drained(NODE));
        let sectors =
            |sim: &Sim| Vec::from_iter(sim.read_file(NODE, "data/log").unwrap().into_iter().step_by(512));
        sim.kill(NODE);
        assert_eq!(sectors(&sim), [1, 2, 2]);
        sim.power_cut(NODE);
        outcomes.insert(sectors(&sim));
        let image = sim.copy_disk(NODE);
        sim.wipe_disk(NODE);
        assert_eq!(sim.read_file(NODE, "data/log"), None);
        sim.restore_disk(NODE, image);
        assert!(outcomes.contains(&sectors(&sim)));
    }
    assert_eq!(
        Vec::from_iter(outcomes),
        [&[1, 1][..], &[1, 1, 0], &[1, 1, 2], &[1, 2], &[1, 2, 0], &[1, 2, 2]]
    );
}

fn disk_faults() {
    let check = |disk_fails, fault: fn(&mut Sim), expected: io::Error| {
        let app = App::new().main(async move |_| {
            let write = async { File::create("file").await?.write_all_at(&vec![0; 300_000], 0).await };
            let error = timeout(SECOND, write).await.map_err(io::Error::from).flatten().unwrap_err();
            assert_eq!((error.kind(), error.raw_os_error()), (expected.kind(), expected.raw_os_error()));
            Ok(())
        });
        let mut sim = Sim::new(0, Setup::new(app).faults(Faults { disk_fails, ..Faults::none() }));
        fault(&mut sim);
        sim.run_until(|sim| sim.drained(NODE));
    };
    check(0, |sim| sim.fill_disk(NODE), ENOSPC.into());
    check(0, |sim| sim.set_disk_size(1000), ENOSPC.into());
    check(0, |sim| sim.set_disk_hung(NODE, true), ErrorKind::TimedOut.into());
    check(1000, |_| {}, EIO.into());
}

fn dropped_changes() {
    let app = App::new().main(async |_| {
        for round in 0..400 {
            let old = File::create("file").await?;
            match round % 5 {
                0 => abandon(old.write_all_at(b"older", 0)).await,
                1 => abandon(old.set_len(1)).await,
                2 => abandon(File::create("file")).await,
                3 => abandon(fs::remove_file("file")).await,
                _ => abandon(fs::rename("file", "other")).await,
            }
            drop(old);
            File::create("file").await?.write_all_at(b"new", 0).await?;
            assert_eq!(fs::read("file").await?, b"new", "round {round}");
        }
        Ok(())
    });
    Sim::new(0, Setup::new(app)).run_until(|sim| sim.drained(NODE));
}

/// Runs a task on a disk that often fails, and cuts the power. The task returns whether it has stored `new` in `file`. Returns the
/// contents of that file after the runs in which the task has returned true.
fn acknowledged_contents(save: impl AsyncFn(File) -> bool + Send + Sync + 'static) -> Vec<Vec<u8>> {
    let app = App::with_state(|| false).background_on_each_core(async move |core| {
        let file = File::options().write(true).open("file").await?;
        let is_saved = file.write_all_at(b"new", 0).await.is_ok() && save(file).await;
        core.state(|state| *state = is_saved);
        Ok(())
    });
    let run = |seed| {
        let faults = Faults { disk_fails: 300, ..Faults::none() };
        let mut sim = Sim::new(seed, Setup::new(app.clone()).cores(1).faults(faults));
        sim.write_file(NODE, "file", "old");
        sim.run_for(SECOND);
        let is_saved = sim.shard(NODE, CoreId(0)).state(|state| *state);
        sim.power_cut(NODE);
        is_saved.then(|| sim.read_file(NODE, "file").unwrap())
    };
    Vec::from_iter(BTreeSet::from_iter((0..100).filter_map(run)))
}

fn retried_sync() {
    let contents = acknowledged_contents(async |file| {
        file.sync_data().await.is_err() && File::open("file").await.unwrap().sync_data().await.is_ok()
    });
    assert_eq!(contents, [b"new", b"old"]);
}

fn hidden_sync_failures() {
    let after_dropped = acknowledged_contents(async |file| {
        abandon(file.sync_data()).await;
        file.sync_data().await.is_ok()
    });
    let beside_another = acknowledged_contents(async |file| {
        let file = Rc::new(file);
        let shared = file.clone();
        spawn(async move { shared.sync_data().await });
        file.sync_data().await.is_ok()
    });
    assert_eq!([after_dropped, beside_another], [[b"new"]; 2]);
}

/// Sends the numbers below 200 to a port that all cores of another node share. Returns those that arrive, and the hash of the trace.
fn transmit(ip: fn(NodeId) -> IpAddr, prepare: fn(&mut Sim<Vec<u8>>)) -> (Vec<u8>, u64) {
    let app = App::with_state(Vec::new).background_on_each_core(async move |core| {
        let socket =
            UdpSocket::bind_shared(if ip(NODE).is_ipv4() { "0.0.0.0:53" } else { "[::]:53" }).await?;
        if (core.shard().node, core.shard().core) == (NODE, CoreId(0)) {
            sleep(SECOND).await;
            for number in 0..200 {
                socket.send_to(&[number], SocketAddr::new(ip(OTHER), 53)).await?;
            }
        }
        loop {
            let mut number = [0];
            assert_eq!(socket.recv_from(&mut number).await?.1.ip(), ip(NODE));
            core.state(|received| received.extend(number));
        }
    });
    let mut sim = Sim::new(1, Setup::new(app).nodes(2).cores(2).faults(Faults::harsh()));
    prepare(&mut sim);
    sim.run_for(5 * SECOND);
    let received = [0, 1].map(|core| sim.shard(OTHER, CoreId(core)).state(std::mem::take));
    (received.concat(), sim.trace_hash())
}

fn network_faults() {
    for ip in [<Sim>::ip, <Sim>::ipv6] {
        let (received, hash) = transmit(ip, |_| {});
        let distinct = BTreeSet::from_iter(&received).len();
        assert!(distinct < 200 && distinct < received.len() && !received.is_sorted());
        assert_eq!(transmit(ip, |_| {}), (received, hash));
        assert_eq!(transmit(ip, |sim| sim.set_datagram_faults(0, 0)).0.len(), 200);
        assert!(transmit(ip, |sim| sim.cut_link(NODE, OTHER, false)).0.is_empty());
        assert!(!transmit(ip, |sim| sim.cut_link(OTHER, NODE, false)).0.is_empty());
    }
}

fn broadcast() {
    let app = App::new().main(async |core| {
        let socket = UdpSocket::bind("0.0.0.0:53").await?;
        if core.shard().node == NODE {
            sleep(SECOND).await;
            socket.set_broadcast(true)?;
            socket.send_to(b"", "255.255.255.255:53").await?;
        }
        assert_eq!(socket.recv_from(&mut []).await?.1.ip(), <Sim>::ip(NODE));
        Ok(())
    });
    Sim::new(0, Setup::new(app).nodes(3)).run_until(|sim| (0..3).all(|node| sim.drained(NodeId(node))));
}
