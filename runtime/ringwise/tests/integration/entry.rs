//! `block_on`, the attributes, and tasks on several cores.

use ringwise::app::{App, Core};
use ringwise::task::{cores, random, spawn_on};
use ringwise::time::{Duration, Instant};
use ringwise::{Builder, CoreId, Runtime, block_on, sleep, spawn, spawn_blocking};
use std::error::Error;
use std::future::pending;
use std::rc::Rc;
use std::sync::mpsc;
use std::{io, thread};

#[test]
fn block_on_borrows_and_runs_on_the_calling_thread_repeatedly() {
    let mut threads = Vec::new();
    for _ in 0..3 {
        block_on(async { threads.push(*spawn(async { Rc::new(thread::current().id()) }).await.unwrap()) })
            .unwrap();
    }
    assert_eq!(threads, [thread::current().id(); 3]);
}

#[test]
fn block_on_drops_the_other_tasks_and_waits_for_blocking_closures() {
    let (held, released) = mpsc::channel::<()>();
    let (sender, finished) = mpsc::channel();
    let timeout = Duration::from_secs(2);
    let main = async {
        for core in cores() {
            let held = held.clone();
            spawn_on(core, async move || drop((held, pending::<()>().await)));
        }
        drop(held);
        spawn_blocking(move || {
            let is_released = released.recv().is_err();
            thread::sleep(timeout);
            sender.send(is_released)
        });
    };
    // On a slow machine, even an idle core may miss the timeout.
    let runtime = Runtime::new(App::new()).with(|settings| settings.must_complete = false);
    runtime.shutdown_timeout(timeout).block_on(main).unwrap();
    assert_eq!(finished.try_recv(), Ok(true));
}

#[test]
fn block_on_returns_the_errors_of_the_runtime() {
    assert_eq!(Runtime::new(App::new()).cores([usize::MAX]).block_on(async {}).unwrap_err().status, 2);
    let error = Runtime::new(App::new().listen("nowhere")).block_on(pending::<()>()).unwrap_err();
    assert!(error.sentence.contains("cannot listen at `nowhere`"), "{error}");
    assert!(block_on(async { block_on(async {}) }).unwrap().unwrap_err().sentence.contains("await"));
}

#[test]
fn block_on_restores_the_affinity_of_its_caller() {
    let before = reactor::allowed_cores();
    let during = Runtime::new(App::new()).cores([before[0]]).block_on(async { reactor::allowed_cores() });
    assert_eq!(during.unwrap(), before[..1]);
    assert_eq!(reactor::allowed_cores(), before);
}

#[test]
fn block_on_frees_the_port_for_metrics() {
    // No other process uses this host, and the kernel never assigns this port.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = std::net::SocketAddr::from(([127, high | 0x80, middle, low], 4710));
    for _ in 0..2 {
        Runtime::new(App::new()).metrics(address).block_on(async {}).unwrap();
    }
}

#[ringwise::test(cores = 2)]
async fn http_client_starts_on_demand_on_any_core() -> io::Result<()> {
    let listener = ringwise::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    let fetch = spawn_on(CoreId(1), move || Core::current().fetch(ringwise::app::ClientRequest::get(url)));
    let (mut client, _) = listener.accept().await?;
    assert_eq!(client.next_line(100).await?.unwrap(), b"GET / HTTP/1.1");
    client.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    assert_eq!(fetch.await?.unwrap().status, 204);
    assert_eq!(Core::current().call_all(|()| ringwise::task::current_core().0).await, [0, 1]);
    let table = ringwise::app::Table::<u8>::new("table");
    assert!(table.get(&Core::current(), "key").await.unwrap_err().to_string().contains("data directory"));
    Ok(())
}

#[test]
fn cluster_without_a_key_starts_only_if_plain_links_are_allowed() {
    let runtime = || {
        let at = ([127, 0, 0, 1], 0).into();
        let links = ringwise::ClusterConfig { at, version: 1, nodes: Vec::new(), key: None };
        Runtime::new(App::new()).cluster(ringwise::NodeId(0), links)
    };
    let error = runtime().block_on(async {}).unwrap_err();
    assert!(error.status == 2 && error.sentence.contains("allow_plain_links"), "{error}");
    runtime().allow_plain_links().block_on(async {}).unwrap();
}

#[test]
fn main_returns_a_boxed_error() {
    #[ringwise::main(cores = 1)]
    async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
        let number = spawn(async { "7".parse::<u8>() }).await??;
        Err(Box::new(io::Error::other(number.to_string())))
    }
    assert_eq!(main().unwrap_err().to_string(), "7");
}

/// Returns the CPUs on which each core may run.
async fn cpus_of_cores() -> Vec<Vec<usize>> {
    let mut cpus = Vec::new();
    for core in cores() {
        cpus.push(spawn_on(core, async || reactor::allowed_cores()).await.unwrap());
    }
    cpus
}

#[test]
fn pinned_cores_share_the_cpus_in_turn() {
    #[ringwise::main(pinned, cores = reactor::allowed_cores().len() as u16 + 1)]
    async fn main() -> Vec<Vec<usize>> {
        cpus_of_cores().await
    }
    let cpus = reactor::allowed_cores();
    assert_eq!(main(), Vec::from_iter(cpus.iter().chain(&cpus[..1]).map(|cpu| vec![*cpu])));
}

#[test]
fn pinned_works_without_a_number_of_cores() {
    #[ringwise::main(pinned)]
    async fn main() -> usize {
        reactor::allowed_cores().len()
    }
    assert_eq!(main(), if reactor::has_cpu_quota() { reactor::allowed_cores().len() } else { 1 });
}

#[test]
fn builder_pins_only_on_request_and_needs_a_core() {
    assert_eq!(Builder::new().cores(3).block_on(cpus_of_cores()), Ok(vec![reactor::allowed_cores(); 3]));
    assert_eq!(Builder::new().cores(0).block_on(async {}).unwrap_err().status, 2);
}

#[test]
fn the_current_core_works_in_an_app_with_state() {
    let main = async { Core::current().call(CoreId(0), |()| 7).await };
    assert_eq!(Runtime::new(App::with_state(String::new)).block_on(main), Ok(7));
}

#[test]
#[should_panic(expected = "not a core of Ringwise")]
fn spawn_outside_a_runtime_names_the_mistake() {
    block_on(async {}).unwrap();
    spawn(async {});
}

#[ringwise::test]
#[should_panic(expected = "a failed assertion")]
async fn a_real_test_fails_alone() {
    panic!("a failed assertion");
}

#[ringwise::test(seeds = 50)]
#[should_panic(expected = "an unlucky seed")]
async fn a_simulated_test_fails_if_any_seed_does() {
    assert!(!random().is_multiple_of(10), "an unlucky seed");
}

#[ringwise::test(seeds = 1)]
#[should_panic(expected = "returned an error")]
async fn a_simulated_test_fails_by_returning_an_error() -> io::Result<()> {
    Err(io::ErrorKind::NotFound.into())
}

#[ringwise::test(seeds = 1)]
#[should_panic(expected = "It is stuck")]
async fn a_simulated_deadlock_fails() {
    pending::<()>().await;
}

#[ringwise::test(seeds = 3)]
async fn simulated_time_is_virtual() {
    let start = Instant::now();
    sleep(Duration::from_hours(48)).await;
    assert_eq!(start.elapsed().as_secs(), 48 * 3600);
}

/// Moves a sleep that has been polled to each core, and collects the results through handles.
async fn visit_three_cores() {
    let mut visited = Vec::new();
    for core in cores() {
        let mut timer = sleep(Duration::from_millis(5));
        let _ = ringwise::timeout(Duration::ZERO, &mut timer).await;
        let visit = spawn_on(core, async move || {
            (&mut timer).await;
            assert!(Instant::now() >= timer.deadline());
            Core::current().shard().core.0
        });
        visited.push(visit.await.unwrap());
    }
    assert_eq!(visited, [0, 1, 2]);
}

#[ringwise::test(cores = 3)]
async fn real_cores_wake_each_other() {
    visit_three_cores().await;
}

#[ringwise::test(seeds = 10, cores = 3, faults = ringwise::sim::Faults::rough())]
async fn simulated_cores_wake_each_other() {
    visit_three_cores().await;
}
