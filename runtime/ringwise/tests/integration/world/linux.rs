//! Tests outcomes that the simulator must share with Linux. The probes run on a real core too.

use super::{SECOND, echo, line};
use ringwise::fs;
use ringwise::net::{TcpListener, UnixListener, UnixStream};
use ringwise::sometimes;
use ringwise::time::{Instant, sleep, system_time};
use ringwise::world::World;
use std::io::{self, ErrorKind};
use tokio::io::AsyncWriteExt;

async fn unix_sockets_refuse_what_linux_refuses(directory: String) -> io::Result<()> {
    fs::create_dir_all(&directory).await?;
    let bind = async |name: &str| UnixListener::bind(format!("{directory}/{name}")).await;
    fs::write(format!("{directory}/file"), "apples").await?;
    assert_eq!(bind("missing/socket").await.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(bind("file/socket").await.unwrap_err().kind(), ErrorKind::NotADirectory);
    assert_eq!(bind("file").await.unwrap_err().kind(), ErrorKind::Other);
    assert_eq!(bind(&"x".repeat(150)).await.unwrap_err().kind(), ErrorKind::InvalidInput);

    Ok(())
}

async fn the_first_write_to_a_closed_peer_fails(mut client: UnixStream) {
    assert!(client.next_chunk().await.unwrap().is_none());
    let written = async { client.write_all(b"apples").await.and(client.flush().await) };
    assert_eq!(written.await.unwrap_err().kind(), ErrorKind::BrokenPipe);
}

#[ringwise::test]
async fn unix_sockets_on_a_real_core() -> io::Result<()> {
    let directory = format!("/tmp/ringwise-sockets-{}", std::process::id());
    unix_sockets_refuse_what_linux_refuses(directory.clone()).await?;
    let listener = std::os::unix::net::UnixListener::bind(format!("{directory}/socket"))?;
    let client = UnixStream::connect(format!("{directory}/socket")).await?;
    listener.accept()?.0.shutdown(std::net::Shutdown::Both)?;
    the_first_write_to_a_closed_peer_fails(client).await;
    fs::remove_dir_all(directory).await
}

#[ringwise::test(seeds = 10)]
async fn unix_sockets_in_the_simulator() -> io::Result<()> {
    unix_sockets_refuse_what_linux_refuses("sockets".into()).await?;
    let listener = UnixListener::bind("/tmp/socket").await?;
    let client = UnixStream::connect("/tmp/socket").await?;
    drop(listener.accept().await?);
    sleep(5 * SECOND).await;
    the_first_write_to_a_closed_peer_fails(client).await;
    Ok(())
}

#[ringwise::simulation(seeds = 20)]
async fn a_kill_ends_a_stream_normally_unless_input_is_unread(world: World) -> io::Result<()> {
    let node = world.node("server", async || {
        let listener = TcpListener::bind("0.0.0.0:7000").await?;
        let (mut client, _) = listener.accept().await?;
        client.write_all(b"half\n").await?;
        std::future::pending::<io::Result<()>>().await
    });
    let mut accepted = world.connect("server:7000").await;
    sleep(SECOND).await;
    let mut waiting = world.connect("server:7000").await;
    node.kill().await;
    assert_eq!(line(&mut accepted).await?, "half");
    assert_eq!(line(&mut accepted).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert_eq!(line(&mut waiting).await.unwrap_err().kind(), ErrorKind::ConnectionReset);

    node.restart().await;
    let mut unread = world.connect("server:7000").await;
    line(&mut unread).await?;
    node.pause(10 * SECOND).await;
    unread.write_all(b"apples\n").await?;
    sleep(SECOND).await;
    node.kill().await;
    assert_eq!(line(&mut unread).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    Ok(())
}

#[ringwise::simulation(seeds = 5)]
async fn a_silent_peer_is_detected_by_keep_alive_or_by_a_write(world: World) -> io::Result<()> {
    let node = world.node("echo", echo);
    for (keepalive, writes, restarts, kind, seconds) in [
        (Some(10 * SECOND), false, false, ErrorKind::TimedOut, 20),
        (Some(10 * SECOND), false, true, ErrorKind::ConnectionReset, 10),
        (None, true, false, ErrorKind::TimedOut, 925),
    ] {
        node.restart().await;
        let mut stream = world.connect("echo:7000").await;
        line(&mut stream).await?;
        stream.set_keepalive(keepalive)?;
        node.power_cut().await;
        let began = Instant::now();
        if writes {
            stream.write_all(b"apples").await?;
        }
        if restarts {
            node.restart().await;
        }
        assert_eq!(stream.next_chunk().await.unwrap_err().kind(), kind);
        assert_eq!(began.elapsed().as_secs_f64().round(), f64::from(seconds));
    }
    Ok(())
}

#[ringwise::simulation(seeds = 30)]
async fn times_of_files_may_be_equal_and_wall_clocks_differ(world: World) -> io::Result<()> {
    let mut times = Vec::new();
    for name in ["first", "second"] {
        fs::write(name, "apples").await?;
        times.push(fs::metadata(name).await?.modified()?);
    }
    sometimes("two files have the same time", times[0] == times[1]);
    sometimes("two files have different times", times[0] < times[1]);
    let earlier = system_time();
    world
        .node("server", async move || sometimes("a later event has an earlier time", system_time() < earlier))
        .exited()
        .await;
    Ok(())
}
