//! The servers that repeat an operation of their runtime: a spawn, a call to another core, a direct read or a durable append.
//!
//! A request is the text `TASKS COUNT`. The server starts that many tasks, which each perform `COUNT` operations, and then replies. When
//! the client has closed its side, the server makes its last checks and replies once more. A wrong result ends the process with a panic.

use crate::bulk::Stream;
use crate::storage;
use std::{fs, io, str};

pub const DONE: &[u8] = b"+";

#[derive(Clone, Copy)]
pub enum Operation {
    Spawn,
    /// Holds the CPU of the core that answers.
    Call(core_affinity::CoreId),
    Read,
    Append,
}

/// The parts of the operations that differ between the runtimes.
pub trait Runtime: 'static {
    /// Starts a task at once, and returns its output.
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static;
    /// Returns a function that runs [`answer`] on another core.
    async fn caller(cpu: core_affinity::CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static>;
    /// Returns a function that reads the page at an offset with direct I/O, and passes it to [`storage::check_page`].
    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static>;
    /// Creates the log, and returns a function that writes bytes at an offset and calls `fdatasync`.
    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static>;
}

/// The work of a call.
pub fn answer(number: u64) -> u64 {
    !number
}

pub async fn serve<R: Runtime>(mut client: impl Stream, operation: Operation) -> io::Result<()> {
    match operation {
        Operation::Spawn => {
            let spawn = async |number| assert_eq!(R::spawn(async move { number }).await, number);
            repeat::<R>(&mut client, spawn).await?;
        }
        Operation::Call(cpu) => {
            let call = R::caller(cpu).await?;
            repeat::<R>(&mut client, async move |number| assert_eq!(call(number).await, answer(number)))
                .await?;
        }
        Operation::Read => {
            let mut read = R::page_reader().await?;
            let read = async move |number| read(storage::random_offset(number)).await.expect("a read failed");
            repeat::<R>(&mut client, read).await?;
        }
        Operation::Append => {
            let (append, writer) = storage::log(R::log_writer().await?);
            let writer = R::spawn(writer);
            let count = repeat::<R>(&mut client, append).await?;
            writer.await;
            storage::check_log(&fs::read(storage::LOG_PATH)?, count);
            fs::remove_file(storage::LOG_PATH)?;
        }
    }
    client.send(DONE).await
}

/// Serves the requests of a client. Each operation gets its own number, and the result is their count.
pub async fn repeat<R: Runtime>(
    client: &mut impl Stream,
    operation: impl AsyncFnMut(u64) + Clone + 'static,
) -> io::Result<u64> {
    let mut total = 0;
    loop {
        let (length, request) = client.receive(vec![0; 64]).await;
        let request = str::from_utf8(&request[..length?]).map_err(io::Error::other)?;
        let Some((tasks, count)) = request.split_once(' ') else { return Ok(total) };
        let [tasks, count] = [tasks, count].map(|word| word.parse::<u64>().map_err(io::Error::other));
        let count = count?;
        let mut started = Vec::new();
        for _ in 0..tasks? {
            let mut operation = operation.clone();
            started.push(R::spawn(async move {
                for number in total..total + count {
                    operation(number).await;
                }
            }));
            total += count;
        }
        for task in started {
            task.await;
        }
        client.send(DONE).await?;
    }
}
