//! Checks how many bytes a real kernel holds for a stream.

use super::{plain_pair, send_file};
use ringwise::app::App;
use ringwise::fs;
use ringwise::net::{TcpStream, copy_bidirectional};
use ringwise::{Blob, Runtime, sleep, spawn, timeout};
use std::io;
use std::time::Duration;

const BLOCK_BYTES: usize = 256 << 10;
/// The limit of 128 KiB on unsent bytes, and the packets that are being filled or are in flight.
const LIMITED_QUEUE_MAX: usize = 384 << 10;
/// A quarter of the budget causes pressure.
const BUDGET: usize = 24 << 20;
/// The load of the machine decides whether a reader is fast, and whether input arrives in bulk.
const ATTEMPTS_MAX: usize = 100;

/// Returns the bytes in the socket's send queue and in its receive queue.
fn queues(stream: &TcpStream) -> impl Fn() -> (usize, usize) + use<> {
    let port = |address: io::Result<std::net::SocketAddr>| address.unwrap().port();
    let ends = format!(":{:04X} 0100007F:{:04X} 01 ", port(stream.local_addr()), port(stream.peer_addr()));
    move || {
        // The kernel may skip a line while other sockets come and go.
        let read =
            |_| Some(std::fs::read_to_string("/proc/net/tcp").unwrap().split_once(&ends)?.1.to_owned());
        let rest = (0..ATTEMPTS_MAX).find_map(read).expect("the socket is connected");
        let number = |digits| usize::from_str_radix(digits, 16).unwrap();
        (number(&rest[..8]), number(&rest[9..17]))
    }
}

/// Causes buffer pressure until the result is dropped.
async fn hoard() -> io::Result<(TcpStream, Vec<Blob>)> {
    let [mut from, mut to] = plain_pair().await?;
    spawn(async move { from.write_all(&vec![7; BUDGET]).await });
    let mut blobs: Vec<Blob> = Vec::new();
    while blobs.iter().map(|blob| blob.len()).sum::<usize>() < BUDGET / 3 {
        blobs.extend(to.read_owned().await?);
    }
    Ok((to, blobs))
}

/// Returns a client of an endless download, and the queues of the server's socket.
async fn download(uses_send_file: bool) -> io::Result<(TcpStream, impl Fn() -> (usize, usize))> {
    let block = vec![7; BLOCK_BYTES];
    let (file, path) = send_file::create(&block).await?;
    fs::remove_file(path).await?;
    let [client, mut server] = plain_pair().await?;
    client.set_recv_buffer_size(100_000)?;
    let queues = queues(&server);
    spawn(async move {
        while match uses_send_file {
            true => server.send_file(&file, 0..BLOCK_BYTES as u64).await.is_ok(),
            false => server.write_all(&block).await.is_ok(),
        } {}
    });
    Ok((client, queues))
}

/// Reads blocks, and then stalls.
async fn take(client: &mut TcpStream, blocks: usize, pause: Duration) -> io::Result<()> {
    let mut buffer = vec![0; BLOCK_BYTES];
    for _ in 0..blocks {
        client.read_exact(&mut buffer).await?;
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
    sleep(Duration::from_millis(100)).await;
    Ok(())
}

async fn check_download(uses_send_file: bool) -> io::Result<()> {
    let (mut client, queues) = download(uses_send_file).await?;
    take(&mut client, 0, Duration::ZERO).await?;
    assert!(queues().0 <= LIMITED_QUEUE_MAX, "a client that never reads holds {:?}", queues());
    take(&mut client, 24, Duration::from_millis(30)).await?;
    assert!(queues().0 <= LIMITED_QUEUE_MAX, "a slow client holds {:?}", queues());
    let mut attempts = 0..ATTEMPTS_MAX;
    while queues().0 <= LIMITED_QUEUE_MAX {
        attempts.next().expect("a fast client keeps its limit");
        take(&mut client, 64, Duration::ZERO).await?;
    }
    let _hoard = hoard().await?;
    take(&mut client, 64, Duration::ZERO).await?;
    assert!(queues().0 <= LIMITED_QUEUE_MAX, "a fast client holds {:?} under pressure", queues());
    Ok(())
}

async fn check_relay() -> io::Result<()> {
    let ([mut client, mut front], [mut back, mut origin]) = (plain_pair().await?, plain_pair().await?);
    let queues = queues(&front);
    spawn(async move { origin.write_all(&vec![7; 256 * BLOCK_BYTES]).await });
    spawn(async move { copy_bidirectional(&mut front, &mut back).await });
    client.set_recv_buffer_size(100_000)?;
    take(&mut client, 128, Duration::ZERO).await?;
    assert!(queues().0 <= LIMITED_QUEUE_MAX, "the client of a relay holds {:?}", queues());
    Ok(())
}

async fn check_mark() -> io::Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let [mut client, mut server] = plain_pair().await?;
        let queues = queues(&server);
        let reader = spawn(async move { server.read_exact(&mut vec![0; 4 << 20]).await });
        client.write_all(&vec![7; 1 << 20]).await?;
        sleep(Duration::from_millis(100)).await;
        client.write_all(b"below the mark").await?;
        sleep(Duration::from_millis(100)).await;
        if queues().1 > 0 {
            let _hoard = hoard().await?;
            while queues().1 > 0 {
                sleep(Duration::from_millis(10)).await;
            }
            reader.abort();
            return Ok(());
        }
    }
    panic!("no input waits for a mark");
}

fn run(check: impl Future<Output = io::Result<()>>) {
    let runtime = Runtime::new(App::new().buffer_budget(BUDGET))
        .cores([reactor::allowed_cores()[0]])
        .with(|settings| settings.pinned = false);
    runtime.block_on(async { timeout(Duration::from_secs(120), check).await }).unwrap().unwrap().unwrap();
}

mod stalled_download_holds_little_unless_it_was_fast {
    #[test]
    fn on_a_real_core() {
        super::run(super::check_download(false));
        super::run(super::check_download(true));
        super::run(super::check_relay());
    }
}

mod input_waits_for_the_mark_except_under_pressure {
    #[test]
    fn on_a_real_core() {
        super::run(super::check_mark());
    }
}
