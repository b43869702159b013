//! The functions of tokio work on the cores and in the blocking pool.

use ringwise::app::App;
use ringwise::task::{cores, spawn_on, try_spawn_blocking};
use ringwise::{Runtime, block_on};
use std::future::pending;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

async fn use_tokio() {
    assert_eq!(tokio::spawn(async { 7 }).await.unwrap(), 7);
    tokio::time::sleep(Duration::from_millis(1)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
    assert!(tokio::fs::metadata(".").await.unwrap().is_dir());
    let mut exits = signal(SignalKind::child()).unwrap();
    assert_eq!(Command::new("echo").output().await.unwrap().stdout, b"\n");
    exits.recv().await.unwrap();
}

#[ringwise::test(cores = 3)]
async fn every_core_and_the_pool_can_use_tokio() {
    for core in cores() {
        spawn_on(core, use_tokio).await.unwrap();
    }
    let work = || Handle::current().block_on(use_tokio());
    ringwise::spawn_blocking(work).await.unwrap();
    try_spawn_blocking(work).await.unwrap();
}

#[test]
fn state_and_destructors_of_an_app_can_use_tokio() {
    #[derive(Clone)]
    struct Witness(mpsc::Sender<bool>);

    impl Drop for Witness {
        fn drop(&mut self) {
            self.0.send(Handle::try_current().is_ok()).unwrap();
        }
    }

    let (sender, reports) = mpsc::channel();
    let app = App::with_state(move || (tokio::spawn(async {}), Witness(sender.clone()))).main(async |core| {
        let witness = core.state(|state| state.1.clone());
        ringwise::spawn(async move { (pending::<()>().await, witness) });
        use_tokio().await;
        Ok(())
    });
    Runtime::new(app).serve().unwrap();
    let reports: Vec<bool> = reports.try_iter().collect();
    assert!(reports.len() >= 2 && !reports.contains(&false), "{reports:?}");
}

#[test]
fn end_of_a_run_drops_the_tasks_of_tokio_and_waits_for_its_blocking_work() {
    let shared = Arc::new(());
    let for_task = shared.clone();
    let for_closure = shared.clone();
    let ended = block_on(async {
        tokio::spawn(async move { (pending::<()>().await, for_task) });
        tokio::task::spawn_blocking(|| (std::thread::sleep(Duration::from_millis(100)), drop(for_closure)));
    });
    ended.unwrap();
    assert_eq!(Arc::strong_count(&shared), 1);
    assert!(Handle::try_current().is_err());
}

#[test]
fn threads_of_tokio_do_not_inherit_from_a_pinned_core() {
    fn inherited() -> [String; 2] {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
        ["Cpus_allowed_list:", "SigBlk:"]
            .map(|name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned())
    }

    let expected = inherited();
    let first_cpu = expected[0].split([',', '-']).next().unwrap().parse().unwrap();
    let ended = Runtime::new(App::new()).cores([first_cpu]).block_on(async {
        assert_eq!(tokio::spawn(async { inherited() }).await.unwrap(), expected);
        assert_eq!(tokio::task::spawn_blocking(inherited).await.unwrap(), expected);
    });
    ended.unwrap();
}

#[tokio::test]
async fn a_run_can_start_within_tokio() {
    let ended = block_on(async {
        // These are more operations than tokio's budget allows for one poll.
        for _ in 0..1000 {
            tokio::spawn(async {}).await.unwrap();
        }
    });
    ended.unwrap();
}

#[tokio::test]
async fn a_background_runtime_works_within_tokio() {
    let runtime = ringwise::Builder::new().cores(2).start().unwrap();
    for handle in runtime.handle().cores() {
        assert_eq!(handle.call(async || 1).unwrap(), 1);
        let task = handle.spawn(async || ringwise::sleep(Duration::from_millis(1)).await);
        tokio::spawn(task).await.unwrap().unwrap();
    }
    runtime.shutdown().unwrap();
}
