//! The parts of `task`, `net` and `fs` that tokio lacks.

use ringwise::fs::{self, File};
use ringwise::net::{TcpListener, TcpStream, UdpSocket};
use ringwise::task::{self, cores, current_core, delay_shutdown, spawn_on, until_shutdown};
use ringwise::time::{Duration, Instant};
use ringwise::{CoreId, Dial, Tls, block_on, sleep, spawn};
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::mpsc;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

#[ringwise::test(seeds = 5, cores = 2)]
async fn stream_moves_with_its_unread_input() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let mut client = TcpStream::connect(listener.local_addr()?).await?;
    client.write_all(b"one\ntwo\n").await?;
    let (mut server, _) = listener.accept().await?;
    server.next_line(10).await?;
    let (core, line) =
        server.move_to(CoreId(1), async |mut server| (current_core(), server.next_line(10).await)).await?;
    assert_eq!((core, line?.unwrap()), (CoreId(1), b"two".to_vec()));
    Ok(())
}

#[ringwise::test(seeds = 5)]
async fn tls_stream_checks_the_name_of_a_tls_listener() -> io::Result<()> {
    let listener = TcpListener::bind_tls("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    assert_eq!(TcpStream::connect_tls(address).await.unwrap_err().kind(), ErrorKind::InvalidData);
    let tls = Some(Tls::new("node0"));
    let by = (Instant::now() + Duration::from_secs(5)).into();
    let client = TcpStream::dial(Dial { to: address.into(), from: None, tls, by }).await?;
    assert!(client.tls_session().is_some() && listener.accept().await?.0.tls_session().is_some());
    Ok(())
}

#[ringwise::test]
async fn only_shared_udp_sockets_share_a_port() -> io::Result<()> {
    let first = UdpSocket::bind_shared("127.0.0.1:0").await?;
    let address = first.local_addr()?;
    spawn_on(cores().last().unwrap(), async move || UdpSocket::bind_shared(address).await.map(drop))
        .await??;
    assert_eq!(UdpSocket::bind(address).await.unwrap_err().kind(), ErrorKind::AddrInUse);
    Ok(())
}

#[ringwise::test(seeds = 20)]
async fn offsets_and_the_cursor_see_the_same_bytes() -> io::Result<()> {
    fn sendable<F: Future + Send>(future: F) -> F {
        future
    }
    sendable(fs::create_dir_all_synced("a/b")).await?;
    let mut file = File::create_new("a/b/file").await?;
    file.write_all(b"hello").await?;
    assert_eq!(file.read_owned_at(Vec::new(), 9, 1).await?, b"ello");
    file.write_all(b" world").await?;
    file.write_all_at(b"W", 6).await?;
    assert_eq!(file.stream_position().await?, 11);
    file.rewind().await?;
    let mut text = String::new();
    file.read_to_string(&mut text).await?;
    assert_eq!(text, "hello World");
    assert_eq!(fs::sync_dir("a/b/file").await.unwrap_err().kind(), ErrorKind::NotADirectory);
    sendable(fs::sync_dir("a/b")).await
}

#[test]
fn shutdown_waits_for_a_delaying_task_and_ends_its_idle_wait() {
    let (sender, finished) = mpsc::channel();
    let task = async move {
        let request = until_shutdown(pending::<()>()).await;
        sleep(Duration::from_millis(20)).await;
        sender.send((request, task::try_spawn_blocking(|| 7).await))
    };
    block_on(async { drop(spawn(delay_shutdown(task))) }).unwrap();
    assert_eq!(finished.try_recv(), Ok((None, Ok(7))));
}
