//! A chat room on the API that resembles tokio's. Every line goes to all clients, and is appended to a transcript.

use ringwise::fs::{self, OpenOptions};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::task::{self, JoinHandle};
use ringwise::time::{Duration, timeout};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::broadcast;

const PATIENCE: Duration = Duration::from_secs(60);
const BACKLOG_LINES_MAX: usize = 64;

/// Greets a client, and relays its lines until it leaves or is silent for too long.
async fn talk(client: TcpStream, room: broadcast::Sender<String>) -> io::Result<()> {
    let (input, mut output) = client.into_split();
    let mut heard = room.subscribe();
    output.write_all(b"welcome\n").await?;
    let forwarding: JoinHandle<io::Result<()>> = ringwise::spawn(async move {
        while let Ok(line) = heard.recv().await {
            output.write_all(line.as_bytes()).await?;
        }
        Ok(())
    });
    let mut lines = BufReader::new(input).lines();
    while let Ok(Ok(Some(line))) = timeout(PATIENCE, lines.next_line()).await {
        let _ = room.send(line + "\n");
        task::yield_now().await;
    }
    forwarding.abort();
    Ok(())
}

async fn transcribe(mut heard: broadcast::Receiver<String>) -> io::Result<()> {
    fs::create_dir_all("rooms").await?;
    let mut file = OpenOptions::new().create(true).append(true).open("rooms/lobby").await?;
    while let Ok(line) = heard.recv().await {
        file.write_all(line.as_bytes()).await?;
        file.flush().await?;
        file.sync_data().await?;
    }
    Ok(())
}

async fn serve(listener: TcpListener) -> io::Result<()> {
    let (room, heard) = broadcast::channel(BACKLOG_LINES_MAX);
    ringwise::spawn(transcribe(heard));
    loop {
        let (client, _) = listener.accept().await?;
        ringwise::spawn(talk(client, room.clone()));
    }
}

#[ringwise::main(cores = 1)]
async fn main() -> io::Result<()> {
    ringwise::spawn(serve(TcpListener::bind("127.0.0.1:7000").await?));
    ringwise::signal::ctrl_c().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringwise::time::{Instant, interval, sleep};
    use std::net::SocketAddr;

    async fn join(address: SocketAddr) -> io::Result<TcpStream> {
        let mut client = TcpStream::connect(address).await?;
        assert_eq!(client.next_line(64).await?.unwrap(), b"welcome");
        Ok(client)
    }

    #[ringwise::test(seeds = 20, faults = ringwise::sim::Faults::rough())]
    async fn lines_reach_the_other_clients_and_the_transcript() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        ringwise::spawn(serve(listener));
        let (mut ann, mut bob) = (join(address).await?, join(address).await?);
        let start = Instant::now();
        ann.write_all(b"hello\n").await?;
        assert_eq!(bob.next_line(64).await?.unwrap(), b"hello");
        sleep(PATIENCE / 2).await;
        assert_eq!(fs::read_to_string("rooms/lobby").await?, "hello\n");
        assert_eq!(bob.next_line(64).await?, None);
        assert!(start.elapsed() > PATIENCE / 2);
        Ok(())
    }

    #[ringwise::test(seeds = 5, cores = 2)]
    async fn tasks_run_on_every_core_and_on_the_blocking_pool() {
        let tasks: Vec<_> = task::cores().map(|core| task::spawn_on(core, async || 21)).collect();
        let (mut ticks, mut sum) = (interval(Duration::from_secs(1)), 0);
        for each in tasks {
            ticks.tick().await;
            sum += each.await.unwrap();
        }
        assert_eq!(task::spawn_blocking(move || sum).await.unwrap(), 42);
    }
}
