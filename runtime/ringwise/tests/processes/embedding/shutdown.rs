//! Programs whose last work needs a connection of another core.

use super::End::Status;
use super::{block_on, raise, runtime};
use ringwise::app::App;
use ringwise::net::TcpStream;
use ringwise::task::{delay_shutdown, spawn_on, until_shutdown};
use ringwise::{CoreId, sleep, spawn};
use signal_hook::consts::SIGTERM;
use std::future::pending;
use std::net::TcpListener;
use std::time::Duration;
use std::{io, thread};
use tokio::sync::oneshot;

super::cases! {
    signal_keeps_the_connection_of_an_idle_core => Status(0), "ping\n";
    end_of_block_on_keeps_the_local_task_of_an_idle_core => Status(0), "ping\n";
}

/// Connects core 1 to a replica in a local task, and starts work on core 0 that uses this task during the shutdown.
async fn start_request() {
    let replica = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = replica.local_addr().unwrap();
    thread::spawn(move || replica.accept().and_then(|(link, _)| io::copy(&mut &link, &mut &link)));
    let (connect, connected) = oneshot::channel();
    let (start, started) = oneshot::channel();
    let reply = spawn_on(CoreId(1), move || async move {
        let mut link = TcpStream::connect(address).await?;
        connect.send(()).unwrap();
        started.await.unwrap();
        link.write_all(b"ping").await?;
        link.next_bytes(4).await
    });
    connected.await.unwrap();
    spawn(delay_shutdown(async {
        until_shutdown(pending::<()>()).await;
        sleep(Duration::from_millis(20)).await;
        start.send(()).unwrap();
        println!("{}", String::from_utf8(reply.await.unwrap().unwrap()).unwrap());
    }));
}

fn signal_keeps_the_connection_of_an_idle_core() {
    let app = App::new().background(async |_| {
        start_request().await;
        raise(SIGTERM);
        Ok(())
    });
    runtime(app).serve().unwrap();
}

fn end_of_block_on_keeps_the_local_task_of_an_idle_core() {
    block_on(start_request());
}
