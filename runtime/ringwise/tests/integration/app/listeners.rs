//! The behaviour of listeners and sockets that has no counterpart in tokio, and therefore no probe.

use super::real_cores::{self, address};
use super::streams::check;
use ringwise::app::App;
use ringwise::net::{TcpListener, TcpStream, UnixListener, UnixStream, lookup_host};
use ringwise::task::until_shutdown;
use ringwise::{CoreId, Runtime, sleep, spawn, task, timeout};
use std::io::ErrorKind;
use std::process::{self, Command};
use std::time::Duration;

#[test]
fn other_cores_join_a_listener_on_port_zero() {
    fn serve(listener: TcpListener, core: u8) {
        spawn(async move {
            let mut clients = Vec::new();
            while let Ok((mut client, _)) = listener.accept().await {
                client.write_all(&[core]).await.unwrap();
                clients.push(client);
            }
        });
    }
    check(App::new(), async |_| {
        let listener = TcpListener::bind(address(0)).await?;
        let address = listener.local_addr()?;
        for core in [1, 2] {
            let join = async move || serve(TcpListener::bind(address).await.unwrap(), core);
            task::spawn_on(CoreId(core.into()), join).await?;
        }
        drop(listener);
        let mut counts = [0_u32; 3];
        for _ in 0..30 {
            counts[usize::from(TcpStream::connect(address).await?.next_bytes(1).await?[0])] += 1;
        }
        assert!(counts[1].abs_diff(counts[2]) <= 2, "{counts:?}");
        Ok(())
    });
}

#[test]
fn unix_listener_is_exclusive_and_both_ends_can_shut_down_before_they_read() {
    check(App::new(), async |_| {
        let path = std::env::temp_dir().join(format!("ringwise-listeners-{}.sock", process::id()));
        let listener = UnixListener::bind(&path).await?;
        assert_eq!(UnixListener::bind(&path).await.unwrap_err().kind(), ErrorKind::AddrInUse);
        let mut streams = [UnixStream::connect(&path).await?, listener.accept().await?.0];
        let mut sent = 0;
        for stream in &mut streams {
            while timeout(Duration::from_millis(50), stream.write_all(&[0; 50_000])).await.is_ok() {
                sent += 50_000;
            }
        }
        let tasks = streams.map(|mut stream| {
            spawn(async move {
                stream.shutdown().await.unwrap();
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.unwrap()
            })
        });
        let [one, other] = tasks;
        assert_eq!(one.await? + other.await?, sent);
        drop(listener);
        assert_eq!(UnixStream::connect(&path).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        UnixListener::bind(&path).await?;
        if real_cores::is_running() {
            std::fs::remove_file(path)?;
        }
        Ok(())
    });
}

#[test]
fn stream_keeps_its_keepalive_and_buffer_sizes() {
    check(App::new(), async |_| {
        let listener = TcpListener::bind(address(0)).await?;
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        for idle in [Some(Duration::from_secs(45)), None] {
            stream.set_keepalive(idle)?;
            assert_eq!(stream.keepalive()?, idle);
        }
        stream.set_send_buffer_size(20_000)?;
        stream.set_recv_buffer_size(30_000)?;
        assert_eq!((stream.send_buffer_size()?, stream.recv_buffer_size()?), (40_000, 60_000));
        Ok(())
    });
}

#[ringwise::test(seeds = 1)]
async fn simulated_ipv6_wildcard_refuses_ipv4() {
    let _listener = TcpListener::bind("[::]:80").await.unwrap();
    TcpStream::connect("[::1]:80").await.unwrap();
    assert_eq!(lookup_host("node0:80").await.unwrap().next(), "10.0.0.1:80".parse().ok());
    for address in ["127.0.0.1:80", "10.0.0.1:80", "node0:80"] {
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}

#[test]
fn accept_reports_a_lack_of_descriptors_and_recovers() {
    let app = App::new().listen(address(0)).main(async |core| {
        core.call_all(|()| ()).await;
        assert!(
            Command::new("prlimit")
                .args(["--nofile=200", &format!("--pid={}", process::id())])
                .status()?
                .success()
        );
        let listener = TcpListener::bind(address(0)).await?;
        let client = TcpStream::connect(listener.local_addr()?).await?;
        let files: Vec<_> = std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()).collect();
        assert_eq!(listener.accept().await.unwrap_err().raw_os_error(), Some(24));
        drop(files);
        assert_eq!(listener.accept().await?.1, client.local_addr()?);
        Ok(())
    });
    real_cores::run(|| Runtime::new(app));
}

#[test]
fn shutdown_leaves_the_backlog_to_the_task() {
    const CLIENTS: u8 = 20;
    // The end of the other main task begins the shutdown.
    let app = App::with_state(|| false).main(async |core| {
        let listener = TcpListener::bind(address(0)).await?;
        for number in 0..CLIENTS {
            TcpStream::connect(listener.local_addr()?).await?.write_all(&[number]).await?;
        }
        core.state(|has_clients| *has_clients = true);
        until_shutdown(std::future::pending::<()>()).await;
        for number in 0..CLIENTS {
            let (mut client, _) = until_shutdown(listener.accept()).await.ok_or("a client was lost")??;
            assert_eq!(client.next_bytes(1).await?, [number]);
        }
        Ok(())
    });
    check(app, async |core| {
        while !core.state(|has_clients| *has_clients) {
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    });
}

#[test]
fn failed_bind_frees_its_port() {
    let app = App::new().listen(address(0)).main(async |_| {
        assert!(TcpListener::bind_tls(address(4709)).await.unwrap_err().to_string().contains("certificate"));
        std::net::TcpListener::bind(address(4709))?;
        Ok(())
    });
    real_cores::run(|| Runtime::new(app));
}

/// Writes until the stream blocks. Returns the number of bytes that it has accepted.
async fn fill(mut stream: TcpStream) -> u64 {
    let mut sent = 0;
    while let Ok(result) = timeout(Duration::from_millis(50), stream.write_all(&[0; 50_000])).await {
        result.unwrap();
        sent += 50_000;
    }
    sent
}

#[test]
fn peer_can_read_all_output_after_the_exit() {
    let peer = std::net::TcpListener::bind(address(0)).unwrap();
    let at = peer.local_addr().unwrap();
    let runtime = Runtime::new(App::new()).with(|settings| settings.must_complete = false);
    let main = async move { fill(TcpStream::connect(at).await.unwrap()).await };
    let sent = runtime.shutdown_timeout(Duration::from_millis(200)).block_on(main).unwrap();
    assert_eq!(std::io::copy(&mut peer.accept().unwrap().0, &mut std::io::sink()).unwrap(), sent);
}

#[test]
fn exit_reports_output_for_which_the_kernel_has_no_room() {
    let peer = std::net::TcpListener::bind(address(0)).unwrap();
    let at = peer.local_addr().unwrap();
    let app = App::new().main(async move |_| {
        let stream = TcpStream::connect(at).await?;
        stream.set_send_buffer_size(4096)?;
        fill(stream).await;
        Ok(())
    });
    let runtime = Runtime::new(app).with(|settings| settings.must_complete = false);
    real_cores::run_and_expect("the exit discards", || runtime.shutdown_timeout(Duration::from_millis(200)));
}
