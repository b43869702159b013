//! The files and UDP sockets of tasks. The same checks run in the simulator, and as a process on each driver.

mod faults;
mod files;
mod udp;

use crate::support::{Process, trial, wait_for};
use libtest_mimic::Trial;
use ringwise::app::{App, AppService, Result};
use ringwise::net::UdpSocket;
use ringwise::{NodeId, Runtime, sim, sleep, spawn};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The environment variable that makes this binary run the checks.
const AS_CHILD: &str = "TASK_IO_CHILD";

pub(crate) fn trials() -> Vec<Trial> {
    let shared = [
        trial("task_io::checks_pass_in_the_simulator", simulate),
        trial("task_io::checks_pass_on_the_default_driver", || run_child(None)),
        trial("task_io::checks_pass_on_epoll", || run_child(Some("epoll"))),
    ];
    shared.into_iter().chain(faults::trials()).collect()
}

async fn check_all(has_ipv6: bool) -> Result<()> {
    files::check_all().await?;
    udp::check_all("127.0.0.1:0").await?;
    if has_ipv6 {
        udp::check_all("[::1]:0").await?;
        udp::ipv6_wildcard_excludes_ipv4().await?;
    }
    Ok(())
}

fn simulate() {
    let app = App::new().main(async |_| check_all(true).await);
    sim::seeds(3).cores(2).run(app, |sim: &mut sim::Simulation<AppService>| {
        sim.run_until(|sim| sim.drained(NodeId(0)));
    });
}

fn run_child(driver: Option<&str>) {
    let name = format!("task-io-{}-{}", std::process::id(), driver.unwrap_or("default"));
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.current_dir(&directory).env(AS_CHILD, "1").envs(driver.map(|driver| ("RINGWISE_IO", driver)));
    let mut child = Process(command.spawn().unwrap());
    let status = wait_for(|| child.0.try_wait().unwrap());
    std::fs::remove_dir_all(directory).unwrap();
    assert!(status.success());
}

pub(crate) fn run_if_child() -> bool {
    if std::env::var_os(AS_CHILD).is_none() {
        return false;
    }
    let before = files_and_sockets();
    let has_ipv6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
    let app = App::new().main(async move |_| {
        let before = files_and_sockets();
        check_all(has_ipv6).await?;
        while files_and_sockets() > before {
            sleep(Duration::from_millis(10)).await;
        }
        leave_requests_in_flight().await
    });
    Runtime::new(app).serve().unwrap();
    wait_for(|| (files_and_sockets() == before).then_some(()));
    true
}

/// Counts the descriptors of sockets, and of files in the working directory.
fn files_and_sockets() -> usize {
    let directory = std::env::current_dir().unwrap();
    let targets = std::fs::read_dir("/proc/self/fd").unwrap().flat_map(|entry| entry?.path().read_link());
    targets
        .filter(|target| target.starts_with(&directory) || target.to_string_lossy().starts_with("socket:"))
        .count()
}

async fn leave_requests_in_flight() -> Result<()> {
    for _ in 0..8 {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        spawn(async move { socket.recv_from(&mut []).await });
        let file = files::create_readable("busy").await?;
        spawn(async move {
            let mut buffer = vec![1; 100_000];
            loop {
                file.write_all_at(&buffer, 0).await.unwrap();
                file.read_at(&mut buffer, 0).await.unwrap();
                file.sync_data().await.unwrap();
            }
        });
    }
    Ok(())
}
