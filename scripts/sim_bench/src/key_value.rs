//! A key-value store and its clients. Each simulator compiles this file with its own sockets, timers and tasks.

use super::{TcpListener, TcpStream, sleep, spawn, timeout};
use ringwise::{Rng, Seed};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CLIENTS: u64 = 3;
const REQUESTS_PER_CLIENT: u64 = 100;
const KEYS_PER_CLIENT: u64 = 10;
const TIMEOUT: Duration = Duration::from_millis(50);

/// A request is a key and its new value. The reply is the previous value, or 0.
pub async fn store() -> io::Result<()> {
    let values = Rc::new(RefCell::default());
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        spawn(serve(listener.accept().await?.0, Rc::clone(&values)));
    }
}

async fn serve(mut client: TcpStream, values: Rc<RefCell<BTreeMap<u64, u64>>>) -> io::Result<()> {
    loop {
        let request = client.read_u128().await?;
        let previous = values.borrow_mut().insert((request >> 64) as u64, request as u64);
        client.write_u64(previous.unwrap_or(0)).await?;
    }
}

/// Returns when all requests have been answered. Before each request, a client waits for a random time of at most `pause_millis_max`.
pub async fn clients(seed: u64, pause_millis_max: u64) {
    let start =
        |id| spawn(client(id, Seed::new(seed).derive("client", id).stream("requests"), pause_millis_max));
    for client in Vec::from_iter((0..CLIENTS).map(start)) {
        assert!(client.await.expect("no client panics") > 1, "the crash must break each client's connection");
    }
}

/// Returns the number of its attempts to connect.
async fn client(id: u64, mut rng: Rng, pause_millis_max: u64) -> u64 {
    let (mut answered, mut attempts) = (0, 0);
    while answered < REQUESTS_PER_CLIENT {
        attempts += 1;
        let Ok(Ok(mut stream)) = timeout(TIMEOUT, TcpStream::connect("store:7000")).await else {
            sleep(TIMEOUT).await;
            continue;
        };
        // The store forgets its values in a crash, so the model lasts only as long as the connection.
        let mut model = BTreeMap::new();
        while answered < REQUESTS_PER_CLIENT {
            if pause_millis_max > 0 {
                sleep(Duration::from_millis(rng.between(0, pause_millis_max))).await;
            }
            let (key, value) = (id * KEYS_PER_CLIENT + rng.below(KEYS_PER_CLIENT), rng.next_u64());
            let Ok(Ok(previous)) = timeout(TIMEOUT, swap(&mut stream, key, value)).await else { break };
            assert!(model.insert(key, value).is_none_or(|expected| expected == previous), "a value is wrong");
            answered += 1;
        }
    }
    attempts
}

async fn swap(stream: &mut TcpStream, key: u64, value: u64) -> io::Result<u64> {
    stream.write_u128(u128::from(key) << 64 | u128::from(value)).await?;
    stream.read_u64().await
}
