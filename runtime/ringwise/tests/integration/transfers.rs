//! Compares every byte of concurrent transfers through a proxy and an echo server, under cancellations, stalls, resets and moves between
//! cores. The sizes vary, so streams keep changing between the runtime's buffers and direct calls.

use ringwise::app::{Core, ReadHalf, WriteHalf, copy_bidirectional};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::{CoreId, Rng, Seed, sleep, spawn, timeout};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const CLIENTS: u64 = 12;
const POISON: u8 = 0xDD;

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

async fn send(mut to: WriteHalf, mut rest: &[u8], mut rng: Rng) -> io::Result<()> {
    while !rest.is_empty() {
        let mut buffer = rest[..size(&mut rng).min(rest.len())].to_vec();
        let (head, body) = buffer.split_at(rng.below(buffer.len() as u64) as usize);
        let count =
            disturbed(&mut rng, to.write_vectored(&[head, body].map(IoSlice::new))).await.unwrap_or(Ok(0))?;
        assert!(count == buffer.len() || count % (64 << 10) == 0, "a write has ended within a chunk");
        buffer.fill(POISON);
        rest = &rest[count..];
    }
    to.shutdown().await
}

async fn receive(mut from: ReadHalf, mut expected: &[u8], mut rng: Rng) -> io::Result<()> {
    while !expected.is_empty() {
        let mut buffer = vec![POISON; size(&mut rng).min(expected.len())];
        let method = rng.below(4);
        let read = async {
            match method {
                0 => from.read(&mut buffer).await,
                1 => AsyncReadExt::read(&mut from, &mut buffer).await,
                2 => from.read_exact(&mut buffer).await,
                _ => {
                    buffer = from.next_chunk().await?.unwrap_or_default();
                    Ok(buffer.len())
                }
            }
        };
        if let Some(count) = disturbed(&mut rng, read).await.transpose()? {
            assert!(count > 0, "the input has ended early");
            expected = expected.strip_prefix(&buffer[..count]).expect("wrong bytes have arrived");
        }
    }
    assert_eq!(from.next_chunk().await?, None);
    Ok(())
}

/// Serves a stream on a random core for a while, and then moves it again. The server resets the stream after `bytes_left`.
fn echo(stream: TcpStream, mut bytes_left: usize, mut rng: Rng) {
    Core::current().move_stream(stream, CoreId(rng.below(2) as u16), async move |mut stream, _| {
        while rng.below(20) > 0 {
            let mut buffer = vec![POISON; size(&mut rng)];
            match disturbed(&mut rng, stream.read(&mut buffer)).await.transpose()? {
                None => {}
                Some(0) => return Ok(()),
                Some(count) if count > bytes_left => return stream.set_linger(Some(Duration::ZERO)),
                Some(count) => {
                    stream.write_all(&buffer[..count]).await?;
                    bytes_left -= count;
                }
            }
        }
        echo(stream, bytes_left, rng);
        Ok(())
    });
}

async fn proxy(mut client: TcpStream, mut server: TcpStream, mut rng: Rng) {
    loop {
        match timeout(Duration::from_millis(rng.below(10)), copy_bidirectional(&mut client, &mut server))
            .await
        {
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

async fn run(seed: u64, length: usize) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let mut data = vec![0; length];
    Seed::new(seed).stream("data").fill(&mut data);
    let mut clients = Vec::new();
    for index in 0..CLIENTS {
        let seed = Seed::new(seed).derive("client", index);
        let data = Rc::<[u8]>::from(&data[index as usize..]);
        let is_reset = index % 4 == 0;
        let [client, front] = pair(&listener, address, &mut seed.stream("front")).await?;
        let [back, server] = pair(&listener, address, &mut seed.stream("back")).await?;
        spawn(proxy(front, back, seed.stream("proxy")));
        echo(server, if is_reset { length / 2 } else { length }, seed.stream("echo"));
        clients.push(spawn(async move {
            let (reader, writer) = client.into_split();
            let output = data.clone();
            let sender = spawn(async move { send(writer, &output, seed.stream("send")).await });
            let outcome = receive(reader, &data, seed.stream("receive")).await;
            assert_eq!(
                outcome.err().map(|error| error.kind()),
                is_reset.then_some(ErrorKind::ConnectionReset)
            );
            assert!(sender.await.unwrap().is_ok() || is_reset);
        }));
    }
    for client in clients {
        timeout(Duration::from_secs(120), client).await??;
    }
    Ok(())
}

/// `probes::all_hold_on_epoll` repeats the tests with this name on epoll.
#[test]
fn on_a_real_core() {
    ringwise::sim::for_seeds(3, |seed| {
        let runtime = ringwise::Runtime::new(ringwise::app::App::new())
            .cores([reactor::allowed_cores()[0]; 2])
            .with(|settings| {
                settings.pinned = false;
                settings.limits.buffers = if seed % 2 == 0 { 4 } else { 1024 };
            });
        runtime.block_on(run(seed, 4 << 20)).unwrap().unwrap();
    });
}

#[ringwise::test(seeds = 3, cores = 2)]
async fn simulated() -> io::Result<()> {
    run(Core::current().random(), 500_000).await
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
