//! Compares every byte of concurrent transfers through a proxy and an echo server, under cancellations, stalls, resets and moves between
//! cores. The sizes vary, so streams keep changing between the runtime's buffers and direct calls. Freed buffers are
//! [poisoned](crate::allocator).

mod kernel_queues;
mod known_lengths;
mod send_file;
mod simulated;

use crate::allocator::{POISON, empty_quarantine};
use ringwise::app::App;
use ringwise::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use ringwise::net::{TcpListener, TcpStream, UnixListener, copy_bidirectional};
use ringwise::task::random;
use ringwise::{Blob, CoreId, Rng, Seed, fs, sleep, spawn, timeout};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CLIENTS: u64 = 12;

/// Returns a size from 1 byte to 1 MiB.
fn size(rng: &mut Rng) -> usize {
    let bits = rng.between(6, 20);
    rng.between(1, 1 << bits) as usize
}

/// Returns `None` if it has cancelled the future. Sometimes it stalls first.
async fn disturbed<F: Future>(rng: &mut Rng, future: F) -> Option<F::Output> {
    if rng.below(20) == 0 {
        sleep(Duration::from_millis(rng.below(20))).await;
    }
    timeout(if rng.below(2) == 0 { Duration::ZERO } else { Duration::MAX }, future).await.ok()
}

async fn send(mut to: OwnedWriteHalf, mut rest: &[u8], mut rng: Rng) -> io::Result<()> {
    while !rest.is_empty() {
        let mut buffer = rest[..size(&mut rng).min(rest.len())].to_vec();
        if rng.below(4) == 0 {
            rest = &rest[buffer.len()..];
            to.write_owned(buffer).await?;
            continue;
        }
        let (head, body) = buffer.split_at(rng.below(buffer.len() as u64) as usize);
        let count =
            disturbed(&mut rng, to.write_vectored(&[head, body].map(IoSlice::new))).await.unwrap_or(Ok(0))?;
        assert!(count == buffer.len() || count % (64 << 10) == 0, "a write has ended within a chunk");
        buffer.fill(POISON);
        rest = &rest[count..];
    }
    to.shutdown().await
}

async fn receive(mut from: OwnedReadHalf, expected: &[u8], mut rng: Rng) -> io::Result<()> {
    receive_part(&mut from, expected, &mut rng).await?;
    assert_eq!(from.next_chunk().await?, None);
    Ok(())
}

async fn receive_part(from: &mut OwnedReadHalf, mut expected: &[u8], rng: &mut Rng) -> io::Result<()> {
    // A blob must stay intact while further input arrives.
    let mut kept = (Blob::from(Vec::new()), expected);
    while !expected.is_empty() {
        assert!(kept.1.starts_with(&kept.0), "a blob has changed");
        let mut buffer = vec![POISON; size(rng).min(expected.len())];
        let method = rng.below(6);
        let read = async {
            match method {
                0 => from.read(&mut buffer).await,
                1 => AsyncReadExt::read(from, &mut buffer).await,
                2 => from.read_exact(&mut buffer).await,
                3 => {
                    kept = (from.read_owned().await?.ok_or(ErrorKind::UnexpectedEof)?, expected);
                    buffer = kept.0.to_vec();
                    Ok(buffer.len())
                }
                4 => {
                    buffer = from.next_bytes(buffer.len()).await?;
                    Ok(buffer.len())
                }
                _ => {
                    buffer = from.next_chunk().await?.unwrap_or_default();
                    Ok(buffer.len())
                }
            }
        };
        if let Some(count) = disturbed(rng, read).await.transpose()? {
            // The stream of a killed peer ends normally.
            if count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            expected = expected.strip_prefix(&buffer[..count]).expect("wrong bytes have arrived");
        }
    }
    Ok(())
}

/// Serves a stream on a random core for a while, and then moves it again. The server resets the stream after `bytes_left`.
fn echo(stream: TcpStream, mut bytes_left: usize, mut rng: Rng) {
    let core = CoreId(rng.below(2) as u16);
    let serve = async move |mut stream: TcpStream| -> io::Result<()> {
        while rng.below(20) > 0 {
            let mut buffer = vec![POISON; size(&mut rng)];
            let is_owned = rng.below(2) == 0;
            let read = async {
                if is_owned {
                    return stream.read_owned().await;
                }
                let count = stream.read(&mut buffer).await?;
                Ok((count > 0).then(|| Blob::from(buffer).slice(0..count)))
            };
            match disturbed(&mut rng, read).await.transpose()? {
                None => {}
                Some(None) => return Ok(()),
                Some(Some(blob)) if blob.len() > bytes_left => return stream.set_zero_linger(),
                Some(Some(blob)) => {
                    bytes_left -= blob.len();
                    if is_owned { stream.write_owned(blob).await } else { stream.write_all(&blob).await }?;
                }
            }
        }
        echo(stream, bytes_left, rng);
        Ok(())
    };
    stream.move_to(core, async |stream| ringwise::task::delay_shutdown(serve(stream)).await);
}

async fn proxy(mut client: TcpStream, mut server: TcpStream, mut rng: Rng) {
    loop {
        // A relay that is always restarted would hide a lost wake-up.
        let limit = if rng.below(20) == 0 { Duration::MAX } else { Duration::from_millis(rng.below(10)) };
        match timeout(limit, copy_bidirectional(&mut client, &mut server)).await {
            Ok(Ok(_)) => return,
            Ok(Err(_)) => return client.abort(),
            Err(_) => {}
        }
    }
}

/// Returns both ends of a connection, whose buffers in the kernel may be small.
async fn pair(listener: &TcpListener, address: SocketAddr, rng: &mut Rng) -> io::Result<[TcpStream; 2]> {
    let ends = [TcpStream::connect(address).await?, listener.accept().await?.0];
    for end in ends.iter().filter(|_| rng.below(2) == 0) {
        end.set_send_buffer_size(100_000)?;
    }
    Ok(ends)
}

/// Returns the dialled and the accepted end of a connection with the default buffers.
async fn plain_pair() -> io::Result<[TcpStream; 2]> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    Ok([TcpStream::connect(listener.local_addr()?).await?, listener.accept().await?.0])
}

/// Sends data over a Unix socket, which the runtime reads even if it carries bulk data.
async fn through_unix_socket(data: Rc<[u8]>, seed: Seed) -> io::Result<()> {
    let path = std::env::temp_dir().join(format!("ringwise-transfers-{}.sock", random()));
    let listener = UnixListener::bind(&path).await?;
    let (_, writer) = ringwise::net::UnixStream::connect(&path).await?.into_split();
    let (reader, _writer) = listener.accept().await?.0.into_split();
    let _ = fs::remove_file(path).await;
    let output = data.clone();
    spawn(async move { send(writer, &output, seed.stream("send")).await });
    receive(reader, &data, seed.stream("receive")).await
}

/// Removes a synced file from the page cache.
fn evict(path: &Path) -> io::Result<()> {
    let input = format!("if={}", path.display());
    assert!(Command::new("dd").args([&input, "iflag=nocache", "count=0"]).output()?.status.success());
    Ok(())
}

/// Writes and reads random parts of a file. The kernel may still be using the buffers of cancelled calls.
async fn through_file(data: Rc<[u8]>, mut rng: Rng) -> io::Result<()> {
    fs::create_dir_all(std::env::temp_dir()).await?;
    let path = std::env::temp_dir().join(format!("ringwise-transfers-{}", random()));
    let file = fs::File::create_new(&path).await?;
    file.write_all_at(&data, 0).await?;
    for round in 0..60 {
        if round % 20 == 0 && path.exists() {
            // A real file leaves the page cache, so that its reads go to the driver.
            file.sync_data().await?;
            evict(&path)?;
        }
        let offset = rng.below(data.len() as u64);
        let part = &data[offset as usize..data.len().min(offset as usize + size(&mut rng))];
        if rng.below(2) == 0 {
            disturbed(&mut rng, file.write_owned_at(part.to_vec(), offset)).await.transpose()?;
        }
        let read =
            disturbed(&mut rng, file.read_owned_at(Vec::new(), part.len(), offset)).await.transpose()?;
        assert!(read.is_none_or(|bytes| bytes == part), "the file has wrong bytes");
    }
    fs::remove_file(path).await
}

/// With `is_over_budget`, the runtime may reset any stream.
async fn run(seed: u64, length: usize, is_over_budget: bool) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let mut data = vec![0; length];
    Seed::new(seed).stream("data").fill(&mut data);
    let mut clients = Vec::new();
    let mut proxies = Vec::new();
    for index in 0..CLIENTS {
        let seed = Seed::new(seed).derive("client", index);
        let data = Rc::<[u8]>::from(&data[index as usize..]);
        let is_reset = index % 4 == 0;
        let [client, front] = pair(&listener, address, &mut seed.stream("front")).await?;
        let [back, server] = pair(&listener, address, &mut seed.stream("back")).await?;
        proxies.push(spawn(proxy(front, back, seed.stream("proxy"))));
        echo(server, if is_reset { length / 2 } else { length }, seed.stream("echo"));
        clients.push(spawn(async move {
            let (reader, writer) = client.into_split();
            let output = data.clone();
            let sender = spawn(async move { send(writer, &output, seed.stream("send")).await });
            let outcome = receive(reader, &data, seed.stream("receive")).await;
            if is_over_budget && outcome.is_err() {
                return;
            }
            assert_eq!(
                outcome.err().map(|error| error.kind()),
                is_reset.then_some(ErrorKind::ConnectionReset)
            );
            assert!(sender.await.unwrap().is_ok() || is_reset);
        }));
    }
    let data = Rc::<[u8]>::from(data);
    let file = spawn(through_file(data.clone(), Seed::new(seed).stream("file")));
    // A Unix socket has no reset, so the reader could not tell a writer that the budget has ended from a loss.
    if !is_over_budget {
        known_lengths::exchange(&data, Seed::new(seed)).await?;
        send_file::ranges(data.clone(), Seed::new(seed)).await?;
        through_unix_socket(data, Seed::new(seed)).await?;
    }
    file.await??;
    for client in clients {
        timeout(Duration::from_secs(120), client).await??;
    }
    // The shutdown waits for the echo handlers, and the proxy of a client that has given up may never close its stream.
    proxies.iter().for_each(|proxy| proxy.abort());
    Ok(())
}

/// `probes::all_hold_on_epoll` repeats the tests with this name on epoll.
#[test]
fn on_a_real_core() {
    ringwise::sim::for_seeds(4, |seed| {
        // The larger budget slows the streams down, and the smaller one resets some.
        let budget = [None, None, Some(48 << 20), Some(3 << 20)][seed as usize % 4];
        let runtime =
            ringwise::Runtime::new(budget.map_or_else(App::new, |bytes| App::new().buffer_budget(bytes)))
                .cores([reactor::allowed_cores()[0]; 2])
                .with(|settings| {
                    settings.pinned = false;
                    settings.limits.buffers = if seed % 2 == 0 { 4 } else { 1024 };
                });
        runtime.block_on(run(seed, 4 << 20, seed % 4 == 3)).unwrap().unwrap();
        empty_quarantine();
    });
}

#[ringwise::test]
async fn both_ends_can_flush_before_they_read_again_after_bulk_data() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let ends = [TcpStream::connect(listener.local_addr()?).await?, listener.accept().await?.0];
    let message = vec![7; 400_000];
    let [mut a, mut b] = ends;
    for _ in 0..2 {
        a.set_send_buffer_size(32_000)?;
        a.set_recv_buffer_size(64_000)?;
        let reader = spawn(async move { a.next_bytes(400_000).await.map(|_| a) });
        b.write_all(&message).await?;
        (a, b) = (b, reader.await??);
    }
    let exchanges = [a, b].map(|mut end| {
        spawn(async move {
            end.write_all(&vec![7; 250_000]).await?;
            end.flush().await?;
            end.next_bytes(250_000).await
        })
    });
    for exchange in exchanges {
        assert!(timeout(Duration::from_secs(60), exchange).await??? == message[..250_000]);
    }
    Ok(())
}
