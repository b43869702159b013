//! WebSockets.

use super::{Counter, Sim, get, open, read_until, simulate};
use ringwise::app::{App, Message, Response};
use ringwise::sim::Client;
use ringwise::sleep;
use std::time::Duration;

pub(super) const HANDSHAKE: &str = "Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;

/// Encodes a client's frame with a mask of zeros.
fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(payload.len()).unwrap() {
        short @ ..126 => vec![0x80 | short as u8],
        long => [&[0xfe], &long.to_be_bytes()[..]].concat(),
    };
    [&[kind], &length[..], &[0; 4], payload].concat()
}

fn connect(sim: &mut Sim, path: &str) -> Client {
    let client = open(sim, &format!("GET {path}"), HANDSHAKE);
    assert!(read_until(sim, client, "\r\n\r\n").contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
    client
}

#[track_caller]
fn expect(sim: &mut Sim, client: Client, bytes: &[u8]) {
    sim.run_until(|sim| sim.received(client).len() >= bytes.len());
    assert!(sim.take_received(client) == bytes);
}

fn echo() -> App {
    App::new().get("/", async |_, _| {
        sleep(Duration::from_millis(5)).await;
        Ok(Response::socket(async |socket| {
            loop {
                match socket.receive().await {
                    Some(Message::Text(text)) if text == "fail" => Err("secret")?,
                    Some(Message::Text(text)) if text != "bye" => socket.send(&text).await?,
                    Some(Message::Binary(bytes)) => socket.send_binary(&bytes).await?,
                    _ => return Ok(()),
                }
            }
        }))
    })
}

#[test]
fn socket_echoes_and_closes_with_the_matching_code() {
    simulate(echo(), |sim| {
        let client = connect(sim, "/");
        sim.send(client, [frame(TEXT, b"hi"), frame(BINARY, b"\xff"), frame(TEXT, b"bye")].concat());
        expect(sim, client, b"\x81\x02hi\x82\x01\xff\x88\x02\x03\xe8");
        for (payload, code) in [(&b"fail"[..], 1011_u16), (b"\xff", 1007)] {
            let client = connect(sim, "/");
            sim.send(client, frame(TEXT, payload));
            expect(sim, client, &[[CLOSE, 2], code.to_be_bytes()].concat());
        }
        let client = connect(sim, "/");
        sim.shut_down();
        expect(sim, client, b"\x88\x02\x03\xe9");
    });
}

#[test]
fn bad_handshakes_and_other_sites_are_refused() {
    simulate(echo().server(|config| config.origins.push("http://friend.example".into())), |sim| {
        assert!(get(sim, "/").starts_with("426"));
        for (headers, status) in [
            (format!("{HANDSHAKE}Origin: http://other.example\r\n"), "403"),
            (format!("{HANDSHAKE}Origin: http://friend.example\r\n"), "101"),
            (format!("{HANDSHAKE}Origin: http://localhost\r\n"), "101"),
            (HANDSHAKE.replace("13", "8"), "400"),
        ] {
            let client = open(sim, "GET /", &headers);
            assert_eq!(&read_until(sim, client, "\r\n\r\n")[9..12], status, "{headers}");
        }
    });
}

#[test]
fn client_that_does_not_read_loses_no_message() {
    simulate(echo(), |sim| {
        let client = connect(sim, "/");
        sim.stall(client);
        sim.send(client, frame(BINARY, &[7; 1000]).repeat(2000));
        sim.run_for(Duration::from_secs(10));
        sim.unstall(client);
        expect(sim, client, &[&[BINARY, 126, 3, 0xe8][..], &[7; 1000]].concat().repeat(2000));
    });
}

#[test]
fn messages_before_a_close_are_handled_and_then_the_closure_is_cancelled() {
    let handled = Counter::default();
    let counter = handled.clone();
    let app = App::new().get("/{kind}", async move |request, _| {
        let handled = counter.clone();
        Ok(Response::socket(async move |socket| {
            while request.path() == "/reader" && socket.receive().await.is_some() {
                sleep(Duration::from_millis(100)).await;
                handled.add(1);
            }
            std::future::pending().await
        }))
    });
    simulate(app, |sim| {
        let before = handled.holders();
        for (path, seconds, count) in [("/reader", 15, 3), ("/writer", 5, 0)] {
            handled.reset();
            let client = connect(sim, path);
            sim.send(client, [frame(TEXT, b"a").repeat(3), frame(CLOSE, b"")].concat());
            assert!(sim.run_within(Duration::from_secs(seconds), |_| handled.holders() == before), "{path}");
            assert_eq!(handled.get(), count);
        }
    });
}

#[test]
fn busy_closure_does_not_make_its_client_time_out() {
    let app = App::new().get("/", async |_, _| {
        Ok(Response::socket(async move |socket| {
            sleep(Duration::from_secs(100)).await;
            while socket.receive().await != Some(Message::Text("last".into())) {}
            socket.send("done").await
        }))
    });
    simulate(app, |sim| {
        let client = connect(sim, "/");
        sim.send(client, [frame(BINARY, &[7; 1000]).repeat(200), frame(TEXT, b"last")].concat());
        sim.run_for(Duration::from_secs(100));
        read_until(sim, client, "done");
    });
}
