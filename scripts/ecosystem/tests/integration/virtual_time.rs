//! tokio's timers and tasks in a simulation, and the streams that its tasks can use.

use ringwise::net::{Connector, TcpListener};
use ringwise::task::{cores, spawn_blocking, spawn_on};
use ringwise::world::{self, World};
use std::future::pending;
use std::io::{self, ErrorKind};
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{interval, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the message with which a simulated test fails.
fn failure(test: fn()) -> String {
    *catch_unwind(test).expect_err("the test has passed").downcast().unwrap()
}

#[ringwise::test(seeds = 10, cores = 3)]
async fn timers_use_virtual_time_on_each_core_and_in_tasks() {
    for core in cores() {
        let waits = async || {
            for duration in [Duration::from_millis(100), Duration::from_mins(5)] {
                let began = ringwise::time::Instant::now();
                sleep(duration).await;
                tokio::spawn(timeout(duration, pending::<()>())).await.unwrap().unwrap_err();
                let lateness = began.elapsed().checked_sub(2 * duration).expect("a timer has fired early");
                assert!(lateness < Duration::from_millis(30), "{lateness:?}");
            }
            spawn_blocking(move || [tokio::spawn(sleep(SECOND))]).await.unwrap()[0].abort();
        };
        spawn_on(core, waits).await.unwrap();
    }
}

#[ringwise::simulation(seeds = 10)]
async fn tasks_pause_and_die_with_their_node(world: World) {
    let ticks = Arc::new(AtomicU64::new(0));
    let own = ticks.clone();
    let node = world.node("ticker", move || {
        let ticks = own.clone();
        tokio::spawn(async move {
            let mut timer = interval(SECOND);
            loop {
                timer.tick().await;
                ticks.fetch_add(1, Relaxed);
            }
        });
        pending::<()>()
    });
    let count_ticks = async |duration| {
        sleep(duration).await;
        ticks.swap(0, Relaxed)
    };
    assert_eq!(count_ticks(SECOND * 7 / 2).await, 4);
    node.pause(10 * SECOND).await;
    assert_eq!(count_ticks(5 * SECOND).await, 0);
    node.kill().await;
    assert_eq!(count_ticks(20 * SECOND).await, 0);
    node.restart().await;
    assert_eq!(count_ticks(SECOND * 7 / 2).await, 4);
    assert_eq!(Arc::strong_count(&ticks), 3, "the first task has been dropped");
}

#[ringwise::simulation(seeds = 10)]
async fn a_channel_wakes_a_task_of_another_node(world: World) {
    let (mailboxes, mut started) = mpsc::unbounded_channel();
    world.node("idle", async move || {
        let (mailbox, mut requests) = mpsc::unbounded_channel();
        mailboxes.send(mailbox).unwrap();
        tokio::spawn(async move { requests.recv().await.unwrap() }).await.unwrap()
    });
    let mailbox = started.recv().await.unwrap();
    sleep(SECOND).await;
    mailbox.send(()).unwrap();
    mailbox.closed().await;
}

#[ringwise::simulation(seeds = 3)]
async fn time_passes_beside_a_task_that_always_yields(_: World) {
    tokio::spawn(async {
        loop {
            tokio::task::yield_now().await;
        }
    });
    sleep(Duration::from_millis(2)).await;
}

#[ringwise::simulation(seeds = 3)]
async fn a_signal_of_tokio_never_arrives(_: World) {
    timeout(SECOND, tokio::signal::ctrl_c()).await.unwrap_err();
}

#[test]
fn a_panic_an_escape_or_a_deadlock_in_a_task_fails_the_test() {
    let panics = || {
        world::run(world::seeds(1), async |_| {
            tokio::spawn(async { panic!("nobody awaits this task") });
            sleep(SECOND).await;
        });
    };
    assert_eq!(failure(panics), "code on test panicked: nobody awaits this task");
    let escapes = || {
        world::run(world::seeds(1), async |_| {
            drop(tokio::spawn(async { tokio::net::TcpSocket::new_v4() }).await)
        });
    };
    assert!(failure(escapes).contains("opens a real socket"));
    let hangs = || world::run(world::seeds(1), async |_| tokio::spawn(pending::<()>()).await.unwrap());
    assert!(failure(hangs).contains("These tasks have not ended"));
}

/// Echoes more bytes than the channels hold, and then connects to an invalid address.
async fn use_streams_in_tasks() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, connector) = (listener.local_addr()?.to_string(), Connector::current());
    let connection = connector.connect(&address);
    let client = tokio::spawn(async {
        let (sent, mut received) = (Vec::from_iter((0..300_000).map(|index| index as u8)), Vec::new());
        let mut stream = connection.await?;
        stream.write_all(&sent).await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut received).await?;
        io::Result::Ok(sent == received)
    });
    let mut server = listener.accept().await?.0.into_send();
    tokio::spawn(async move {
        let mut received = Vec::new();
        server.read_to_end(&mut received).await?;
        server.write_all(&received).await
    });
    assert!(client.await??);
    let missing = tokio::spawn(connector.connect("no port")).await?;
    assert_eq!(missing.unwrap_err().kind(), ErrorKind::InvalidInput);
    Ok(())
}

#[ringwise::test]
async fn streams_work_on_the_threads_of_tokio() -> io::Result<()> {
    use_streams_in_tasks().await
}

#[ringwise::test(seeds = 10)]
async fn streams_work_in_simulated_tasks() -> io::Result<()> {
    use_streams_in_tasks().await
}

#[tokio::test]
async fn a_connector_fails_once_its_runtime_has_ended() {
    let connector = ringwise::block_on(async { Connector::current() }).unwrap();
    assert_eq!(
        connector.connect("no port").await.unwrap_err().to_string(),
        "the runtime of this connector has ended"
    );
}
