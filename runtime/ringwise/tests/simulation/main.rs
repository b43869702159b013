//! Shows that the simulator finds classic mistakes. Each directory has a small, correct server or two, in which a [switch](bugs) plants
//! one mistake. The module around it has one test, which uses the server as a client would, and never reads the switch. All faults come
//! from a preset.
//!
//! This command prints the number of seeds that each bug needs:
//!
//! ```text
//! cargo test -p ringwise --test simulation finds -- --show-output | grep ^found
//! ```

mod bank;
mod bugs;
mod counter;
mod gateway;
mod log;
mod orders;
mod paxos;
mod register;
mod squares;

use ringwise::net::{TcpListener, TcpStream};
use ringwise::task::{random, spawn};
use ringwise::time::{Duration, sleep, timeout};
use std::io::{self, ErrorKind};

/// The seeds of a correct program. `RINGWISE_SEEDS` overrides the argument of `seeds()`.
const SEEDS: u64 = 50;
/// The clients work for this long under faults.
const WORK_TIME: Duration = Duration::from_secs(2);
/// No line of any protocol here is longer.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Serves each client of port 7000 in a task of its own. An error ends only that connection.
async fn listen<F>(serve: impl Fn(TcpStream) -> F) -> io::Result<()>
where
    F: Future<Output = io::Result<()>> + 'static,
{
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        spawn(serve(listener.accept().await?.0));
    }
}

async fn read_line(stream: &mut TcpStream) -> io::Result<String> {
    let line = stream.next_line(LINE_BYTES_MAX).await?.ok_or(ErrorKind::UnexpectedEof)?;
    Ok(String::from_utf8_lossy(&line).into_owned())
}

/// Sends a request over a new connection, and returns the line that answers it.
async fn ask(node: &str, request: impl AsRef<[u8]>) -> io::Result<String> {
    let mut stream = TcpStream::connect((node, 7000)).await?;
    stream.write_all(request.as_ref()).await?;
    read_line(&mut stream).await
}

/// Like [`ask`], but returns `None` after an error or a timeout.
async fn try_ask(node: &str, request: impl AsRef<[u8]>) -> Option<String> {
    timeout(Duration::from_millis(100), ask(node, request)).await.ok()?.ok()
}

fn numbers(line: &str) -> Vec<i64> {
    line.split_whitespace().map(|word| word.parse().expect("the word is a number")).collect()
}

async fn sleep_up_to(millis: u64) {
    sleep(Duration::from_micros(random() % (millis * 1000))).await;
}

/// Waits between two requests of a client. Most pauses are short, so that requests come in bursts.
async fn pause() {
    sleep_up_to(if random().is_multiple_of(4) { 300 } else { 3 }).await;
}
