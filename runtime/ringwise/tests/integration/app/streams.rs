//! Streams, listeners and local tasks on both drivers and in the simulator. See also `tests/library/test_streams.py`.

use super::real_cores::{self, address};
use super::{Counter, Sim, get, simulate};
use ringwise::app::{App, Core, Response, Result};
use ringwise::net::{TcpListener, TcpStream, UnixStream, copy_bidirectional};
use ringwise::sim::{self, Faults};
use ringwise::task::{JoinError, until_shutdown, yield_now};
use ringwise::{CoreId, NodeId, Runtime, sleep, spawn, timeout};
use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

const ECHO: u16 = 4707;
const OTHER: u16 = 4708;
const SECOND: Duration = Duration::from_secs(1);

async fn echo<S>(mut client: TcpStream, _: Core<S>) -> io::Result<()> {
    while let Some(chunk) = client.next_chunk().await? {
        client.write_all(&chunk).await?;
    }
    Ok(())
}

fn proxy() -> App {
    App::new().accept(address(OTHER), async |mut client, _| {
        copy_bidirectional(&mut client, &mut TcpStream::connect(address(ECHO)).await?).await.map(drop)
    })
}

/// Runs `test` as the main task of an app that also has an echo server.
pub(super) fn check<S: 'static>(
    app: App<S>,
    test: impl AsyncFn(Core<S>) -> Result<()> + Send + Sync + 'static,
) {
    let app = app.accept(address(ECHO), echo).main(test);
    real_cores::run(|| Runtime::new(app.clone()));
    sim::seeds(5).cores(3).faults(Faults::rough()).fail_on_panics(false).run(app, |sim: &mut Sim<S>| {
        assert!(sim.run_within(3600 * SECOND, |sim| sim.drained(NodeId(0))), "the main task hangs");
    });
}

fn socket_path() -> String {
    format!("/tmp/ringwise-streams-{}.sock", std::process::id())
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

#[test]
fn proxy_passes_all_bytes_and_both_half_closes() {
    check(proxy(), async |_| {
        let (mut reader, mut writer) = TcpStream::connect(address(OTHER)).await?.into_split();
        spawn(async move { writer.write_all(&pattern(700_000)).await });
        assert!(reader.next_bytes(700_000).await? == pattern(700_000));
        assert_eq!(reader.read(&mut [0]).await?, 0);
        Ok(())
    });
}

#[test]
fn reader_that_stops_slows_its_writer_and_nobody_else() {
    check(proxy(), async |_| {
        let mut stream = TcpStream::connect(address(OTHER)).await?;
        let block = pattern(50_000);
        // The kernel has larger socket buffers than the simulator.
        let blocks_max = if real_cores::is_running() { 3000 } else { 100 };
        let mut blocks = 0;
        while timeout(SECOND, stream.write_all(&block)).await.is_ok() {
            blocks += 1;
            assert!(blocks < blocks_max, "the writer is never slowed");
        }
        let mut other = TcpStream::connect(address(OTHER)).await?;
        other.write_all(b"!").await?;
        assert_eq!(other.next_bytes(1).await?, b"!");
        stream.shutdown().await?;
        for _ in 0..blocks {
            assert!(stream.next_bytes(block.len()).await? == block);
        }
        assert_eq!(stream.next_chunk().await?, None, "the cancelled write has sent a part");
        Ok(())
    });
}

#[test]
fn cancelled_and_failed_reads_lose_nothing() {
    check(App::new(), async |_| {
        let mut stream = TcpStream::connect(address(ECHO)).await?;
        stream.write_all(b"half a ").await?;
        assert!(timeout(SECOND, stream.next_line(100)).await.is_err());
        assert!(timeout(SECOND, stream.read_exact(&mut [0; 8])).await.is_err());
        stream.write_all(b"line\r\n\nrest").await?;
        stream.shutdown().await?;
        assert_eq!(stream.next_line(12).await.unwrap_err().kind(), ErrorKind::InvalidData);
        assert_eq!(stream.next_line(13).await?.unwrap(), b"half a line");
        assert_eq!(stream.next_line(1).await?.unwrap(), b"");
        assert_eq!(stream.next_line(100).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert_eq!(stream.next_bytes(5).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert_eq!(stream.next_bytes(4).await?, b"rest");
        assert_eq!(stream.next_line(100).await?, None);
        assert_eq!(stream.write_all(b"late").await.unwrap_err().kind(), ErrorKind::BrokenPipe);
        Ok(())
    });
}

#[test]
fn dropped_listener_closes_its_port_and_its_backlog() {
    check(App::new(), async |_| {
        for address in [address(0), address(OTHER), address(OTHER)] {
            let listener = TcpListener::bind(address).await?;
            let address = listener.local_addr()?;
            TcpStream::connect(address).await?.write_all(b"early").await?;
            assert_eq!(listener.accept().await?.0.next_bytes(5).await?, b"early");
            let mut waiting = TcpStream::connect(address).await?;
            drop(listener);
            assert_eq!(waiting.next_chunk().await.unwrap_or(None), None);
            assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        }
        assert_eq!(TcpStream::connect("localhost").await.unwrap_err().kind(), ErrorKind::InvalidInput);
        Ok(())
    });
}

#[test]
fn panic_or_abort_ends_one_task_and_drops_its_values() {
    check(App::new().accept(address(OTHER), async |_, _| panic!("in a handler")), async |_| {
        assert_eq!(TcpStream::connect(address(OTHER)).await?.next_chunk().await?, None);
        let panicked: Result<(), JoinError> = spawn(async { panic!("in a task") }).await;
        assert!(panicked.unwrap_err().to_string().contains("in a task"));
        let counter = Counter::default();
        let held = counter.clone();
        let task = spawn(async move { held.add(pending().await) });
        yield_now().await;
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        assert_eq!(counter.holders(), 0);
        assert_eq!(spawn(async { 7 }).await?, 7);
        Ok(())
    });
}

#[test]
#[should_panic = "planted"]
fn panic_of_the_main_task_fails_a_simulation() {
    simulate(App::new().main(async |_| panic!("planted")), |sim| sim.run_for(SECOND));
}

/// Answers each line on the core that owns it.
fn hop(client: TcpStream, line: &[u8], core: &Core) {
    client.move_to(core.core_for(line), async |mut client| {
        let core = Core::current();
        client.write_all(&[core.shard().core.0 as u8]).await?;
        if let Some(line) = client.next_line(10).await? {
            hop(client, &line, &core);
        }
        std::io::Result::Ok(())
    });
}

#[test]
fn moved_stream_keeps_its_input_its_output_and_its_half_close() {
    let app = App::new().accept(address(OTHER), async |mut client, core| {
        assert_eq!(client.next_bytes(1000).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
        let line = client.next_line(10).await?.unwrap();
        hop(client, &line, &core);
        Ok(())
    });
    check(app, async |core| {
        let keys: Vec<_> = (0..100).map(|key| key.to_string()).collect();
        let owners: Vec<_> = keys.iter().map(|key| core.core_for(key).0 as u8).collect();
        assert!((0..3).all(|core| owners.contains(&core)));
        let mut stream = TcpStream::connect(address(OTHER)).await?;
        stream.write_all((keys.join("\n") + "\n").as_bytes()).await?;
        stream.shutdown().await?;
        assert_eq!(stream.next_bytes(100).await?, owners);
        assert_eq!(stream.next_chunk().await?, None);
        Ok(())
    });
}

#[test]
fn stream_moves_after_its_shutdown() {
    check(App::new(), async |_| move_while_receiving(TcpStream::connect(address(ECHO)).await?).await);
}

async fn move_while_receiving(mut stream: TcpStream) -> Result<()> {
    stream.write_all(&pattern(200_000)).await?;
    stream.shutdown().await?;
    stream.next_bytes(1).await?;
    let rest = stream.move_to(CoreId(2), async |mut stream| {
        let rest = stream.next_bytes(199_999).await?;
        assert_eq!(stream.next_chunk().await?, None);
        std::io::Result::Ok(rest)
    });
    assert!(rest.await?? == pattern(200_000)[1..]);
    Ok(())
}

#[cfg(feature = "tls")]
#[test]
fn tls_stream_checks_the_name_connects_before_the_accept_and_moves() {
    let app = App::new().accept_tls(address(ECHO), echo).main(async |core| {
        assert_eq!(TcpStream::connect_tls(address(ECHO)).await.unwrap_err().kind(), ErrorKind::InvalidData);
        let tls = Some(ringwise::Tls::new("echo"));
        let dial = |to| {
            TcpStream::dial(ringwise::Dial { to, from: None, tls: tls.clone(), by: core.now() + 60 * SECOND })
        };
        let listener = TcpListener::bind_tls(address(0)).await?;
        let _silent = TcpStream::connect(listener.local_addr()?).await?;
        let mut early = dial(listener.local_addr()?.into()).await?;
        early.write_all(&pattern(200_000)).await?;
        early.shutdown().await?;
        assert!(listener.accept().await?.0.next_bytes(200_000).await? == pattern(200_000));
        let stream = dial(ringwise::Address::Ip(address(ECHO).parse()?)).await?;
        assert!(stream.tls_session().is_some());
        move_while_receiving(stream).await
    });
    real_cores::run(|| {
        let [certificate, key] =
            ["crt", "key"].map(|kind| format!("{}/streams.{kind}", env!("CARGO_TARGET_TMPDIR")));
        let request = "req -x509 -newkey ed25519 -nodes -subj /CN=echo -addext subjectAltName=DNS:echo -addext basicConstraints=CA:FALSE";
        let mut openssl = std::process::Command::new("openssl");
        assert!(
            openssl
                .args(request.split(' '))
                .args(["-out", &certificate, "-keyout", &key])
                .status()
                .unwrap()
                .success()
        );
        let mut tls = ringwise::TlsConfig::with_certificate(&certificate, key);
        tls.dial.as_mut().unwrap().ca = Some(certificate.into());
        ringwise::Builder::new().tls(tls.clone()).block_on(connect_without_an_app()).unwrap().unwrap();
        Runtime::new(app).tls(tls)
    });
}

#[cfg(feature = "tls")]
async fn connect_without_an_app() -> std::io::Result<()> {
    let listener = TcpListener::bind_tls("127.0.0.1:0").await?;
    let tls = Some(ringwise::Tls::new("echo"));
    let by = (ringwise::time::Instant::now() + 60 * SECOND).into();
    let mut client =
        TcpStream::dial(ringwise::Dial { to: listener.local_addr()?.into(), from: None, tls, by }).await?;
    let (mut server, _) = listener.accept().await?;
    assert!(server.tls_session().is_some());
    // A cached file must not bypass the encryption.
    let path = format!("{}/tls-file-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    ringwise::fs::write(&path, [7; 100_000]).await?;
    server.send_file(&ringwise::fs::File::open(&path).await?, 0..100_000).await?;
    ringwise::fs::remove_file(path).await?;
    assert!(client.next_bytes(100_000).await? == [7; 100_000]);
    Ok(())
}

#[test]
fn all_cores_share_a_unix_listener() {
    let app = App::new().accept(format!("unix:{}", socket_path()), async |mut client, core| {
        client.write_all(&[core.shard().core.0 as u8]).await?;
        echo(client, core).await
    });
    check(app, async |core| {
        core.call_all(|()| ()).await;
        let mut streams = Vec::new();
        let mut cores = Vec::new();
        for _ in 0..20 {
            let mut stream = UnixStream::connect(socket_path()).await?;
            cores.extend(stream.next_bytes(1).await?);
            streams.push(stream);
        }
        assert!(cores.contains(&1) && cores.contains(&2), "{cores:?}");
        Ok(())
    });
}

#[test]
fn dropped_calls_run_in_order_beyond_the_bound_of_their_lane() {
    check(App::with_state(|| 0_u32), async |core| {
        for number in 0..10_000 {
            drop(core.call(CoreId(1), move |count| *count += u32::from(number == *count)));
        }
        assert_eq!(core.call(CoreId(1), |count| *count).await, 10_000);
        Ok(())
    });
}

#[test]
fn dropped_calls_do_not_pile_up_on_a_busy_core() {
    let app = App::with_state(|| 0_u32).main(async |core| {
        for round in 1..=30 {
            (0..3000).for_each(|_| drop(core.call(CoreId(0), |count| *count += 1)));
            ringwise::task::yield_now().await;
            assert!(round * 3000 - core.state(|count| *count) < 30_000);
        }
        Ok(())
    });
    simulate(app, |sim| sim.run_until(|sim| sim.drained(NodeId(0))));
}

#[test]
fn aborted_stream_is_an_error_for_its_peer() {
    let app = App::new()
        .accept(address(OTHER), async |mut client, _| client.next_bytes(1).await.map(|_| client.abort()));
    check(app, async |_| {
        let mut stream = TcpStream::connect(address(OTHER)).await?;
        stream.write_all(b"!").await?;
        assert_eq!(stream.next_chunk().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(stream.shutdown().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        if real_cores::is_running() {
            let taken = std::net::TcpListener::bind(address(0))?;
            assert_eq!(
                TcpListener::bind(taken.local_addr()?).await.unwrap_err().kind(),
                ErrorKind::AddrInUse
            );
        }
        Ok(())
    });
}

#[test]
fn shutdown_waits_for_the_cleanup_of_main_and_for_a_stream_that_it_moves() {
    let finished = Counter::default();
    let counter = finished.clone();
    let app = App::new().main(async move |_| {
        let listener = TcpListener::bind(address(OTHER)).await?;
        let stream = TcpStream::connect(listener.local_addr()?).await?;
        until_shutdown(pending::<()>()).await;
        sleep(SECOND).await;
        let counter = counter.clone();
        stream.move_to(CoreId(1), async move |_stream| {
            ringwise::task::delay_shutdown(sleep(SECOND)).await;
            counter.add(1);
        });
        Ok(())
    });
    simulate(app, |sim| {
        finished.reset();
        sim.run_for(SECOND);
        sim.drain(NodeId(0));
        assert!(sim.run_within(5 * SECOND, |sim| sim.drained(NodeId(0))));
        assert_eq!(finished.get(), 1);
    });
}

#[test]
fn http_handler_uses_a_stream() {
    let app = App::new().listen("localhost:81").accept(address(ECHO), echo).get("/", async |_, _| {
        let mut stream = TcpStream::connect(address(ECHO)).await?;
        stream.write_all(b"hello").await?;
        Ok(Response::text(String::from_utf8(stream.next_bytes(5).await?)?))
    });
    simulate(app, |sim| assert_eq!(get(sim, "/"), "200 hello"));
}

#[test]
fn shutdown_waits_for_a_request_but_not_for_idle_clients_or_local_tasks() {
    let app = App::new().accept(address(OTHER), async |mut client, _| {
        spawn(pending::<()>());
        while let Some(Ok(Some(line))) = until_shutdown(client.next_line(10)).await {
            sleep(3 * SECOND).await;
            client.write_all(&line).await?;
        }
        Ok(())
    });
    simulate(app, |sim| {
        let clients = sim.clients(2);
        sim.send(clients[0], "slow\n");
        sim.run_for(SECOND);
        sim.drain_within(NodeId(0), 60 * SECOND);
        assert!(sim.run_within(5 * SECOND, |sim| sim.drained(NodeId(0))));
        sim.run_until(|sim| clients.iter().all(|client| sim.is_closed(*client)));
        assert_eq!(sim.received(clients[0]), b"slow");
    });
}
