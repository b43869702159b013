//! Tests the parsers with input that is split or truncated at every byte offset. The inputs are Docker Engine responses,
//! heartbeat responses and the bodies of control requests.

use balancer::{
    ContainerEvent, Docker, Engine, HealthCheck, ProbeResult, Probes, ReplicaInstance, ReplicaSelection,
    StopMode, parse_selection,
};
use machine::{Address, ConnId, Input, Instant, Signal};
use std::time::Duration;

type TestContext = sim::recording_context::RecordingContext<balancer::Message>;

const REPLICA: ReplicaInstance = ReplicaInstance::new(0, 7);

fn engine() -> Engine {
    let docker = Docker {
        socket: "/run/docker.sock".into(),
        image: "image".into(),
        network: "net".into(),
        port: 5000,
        label: "label".into(),
        seccomp: None,
    };
    Engine::new(&docker, Duration::from_secs(5), Signal::Interrupt)
}

fn response(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Delivers `bytes` to `engine` as input on `conn`, in two pieces that are split at offset `cut`.
fn send(engine: &mut Engine, cx: &mut TestContext, conn: ConnId, bytes: &[u8], cut: usize) {
    let mut left = Vec::new();
    for piece in [&bytes[..cut], &bytes[cut..]] {
        left.extend_from_slice(piece);
        if engine.has(conn) {
            let mut input = Input::lent(&left, Instant::ZERO, None);
            engine.on_bytes(conn, &mut input, cx);
            let rest = input.bytes().len();
            left.drain(..left.len() - rest);
        }
    }
}

/// Returns the open connection whose request starts with `beginning`.
fn requested(cx: &TestContext, beginning: &str) -> ConnId {
    let text = |written: &Vec<u8>| String::from_utf8_lossy(written).into_owned();
    let found = cx.open.iter().find(|(_, written)| text(written).starts_with(beginning));
    *found
        .unwrap_or_else(|| {
            let requests = cx.open.values().map(text).collect::<Vec<_>>();
            panic!("{beginning} was not requested; the requests are {requests:?}")
        })
        .0
}

/// The calls that start a container, and their responses.
fn calls() -> Vec<(&'static str, Vec<u8>)> {
    vec![
        ("GET /version", response(200, r#"{"ApiVersion":"1.41","MinAPIVersion":"1.12"}"#)),
        ("POST /v1.41/networks/create", response(201, r#"{"Id":"aa"}"#)),
        ("GET /v1.41/containers/json?", response(200, r#"[{"Id":"bb"}]"#)),
        ("DELETE /v1.41/containers/bb?", response(204, "")),
        ("POST /v1.41/containers/create?name=S5", response(409, r#"{"message":"in use"}"#)),
        (
            "GET /v1.41/containers/S5/json",
            response(200, r#"{"Id":"cc","Config":{"Labels":{"label":"net"}}}"#),
        ),
        ("DELETE /v1.41/containers/cc?", response(204, "")),
        ("POST /v1.41/containers/create?name=S5", response(201, r#"{"Id":"dd"}"#)),
        ("POST /v1.41/containers/dd/start", response(204, "")),
        (
            "GET /v1.41/containers/dd/json",
            response(
                200,
                r#"{"State":{"Running":true},"NetworkSettings":{"Networks":{"net":{"IPAddress":"10.0.0.9"}}}}"#,
            ),
        ),
    ]
}

#[test]
fn engine_responses_are_parsed_when_split_at_any_offset() {
    let calls = calls();
    for (index, (_, bytes)) in calls.iter().enumerate() {
        for cut in 0..bytes.len() {
            let (mut engine, mut cx) = (engine(), TestContext::default());
            engine.start(REPLICA, "S5", &mut cx);
            for (at, (request, bytes)) in calls.iter().enumerate() {
                let conn = requested(&cx, request);
                send(&mut engine, &mut cx, conn, bytes, if at == index { cut } else { 0 });
            }
            let at = Address::Ip(([10, 0, 0, 9], 5000).into());
            assert_eq!(
                engine.take_events(),
                [ContainerEvent::Started(REPLICA, Ok(("dd".into(), at)))],
                "call {index} cut at {cut}"
            );
        }
    }
}

#[test]
fn a_response_that_ends_early_fails_the_start() {
    let calls = calls();
    for (index, (_, bytes)) in calls.iter().enumerate() {
        for cut in 0..bytes.len() {
            let (mut engine, mut cx) = (engine(), TestContext::default());
            engine.start(REPLICA, "S5", &mut cx);
            for (request, bytes) in &calls[..index] {
                let conn = requested(&cx, request);
                send(&mut engine, &mut cx, conn, bytes, 0);
            }
            let conn = requested(&cx, calls[index].0);
            let mut input = Input::lent(&bytes[..cut], Instant::ZERO, None);
            engine.on_bytes(conn, &mut input, &mut cx);
            engine.on_close(conn, &mut cx);
            // Make all later calls fail too, by closing their connections. Only the event stream stays open.
            let mut events = engine.take_events();
            let is_call = |(_, written): &(&ConnId, &Vec<u8>)| !written.starts_with(b"GET /v1.41/events");
            while let Some((next, _)) = cx.open.iter().find(is_call) {
                let next = *next;
                engine.on_close(next, &mut cx);
                events.extend(engine.take_events());
            }
            let is_failure =
                |event: &&ContainerEvent| matches!(event, ContainerEvent::Started(REPLICA, Err(_)));
            let failures = events.iter().filter(is_failure).count();
            assert_eq!((failures, events.len()), (1, 1), "call {index} cut at {cut}: {events:?}");
        }
    }
}

#[test]
fn container_exit_event_is_parsed_when_split_at_any_offset() {
    let event = r#"{"status":"die","Actor":{"ID":"dd","Attributes":{"exitCode":"137"}}}"#;
    let chunk = format!(
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{event}\n\r\n",
        event.len() + 1
    );
    for cut in 0..chunk.len() {
        let (mut engine, mut cx) = (engine(), TestContext::default());
        engine.begin(&mut cx);
        let version = requested(&cx, "GET /version");
        send(&mut engine, &mut cx, version, &response(200, "{}"), 0);
        let conn = requested(&cx, "GET /v1.41/events");
        send(&mut engine, &mut cx, conn, chunk.as_bytes(), cut);
        let died = ContainerEvent::Died("dd".into(), "exited with status 137".into());
        assert_eq!(engine.take_events(), [died], "cut at {cut}");
    }
}

#[test]
fn container_is_removed_even_if_stopping_fails() {
    let (mut engine, mut cx) = (engine(), TestContext::default());
    engine.remove(REPLICA, "dd", StopMode::Graceful, &mut cx);
    let stop = requested(&cx, "POST /v1.41/containers/dd/stop?t=5");
    engine.on_close(stop, &mut cx);
    let remove = requested(&cx, "DELETE /v1.41/containers/dd?force=true");
    send(&mut engine, &mut cx, remove, &response(204, ""), 0);
    assert_eq!(engine.take_events(), [ContainerEvent::Removed(REPLICA)]);
}

#[test]
fn unresponsive_engine_times_out() {
    let (mut engine, mut cx) = (engine(), TestContext::default());
    engine.start(REPLICA, "S5", &mut cx);
    cx.now = engine.next_tick().expect("the call has no deadline");
    engine.tick(&mut cx);
    let [ContainerEvent::Started(REPLICA, Err(why))] = &engine.take_events()[..] else {
        panic!("the failed start was not reported")
    };
    assert!(why.contains("did not answer in time"), "{why}");
    assert!(cx.open.is_empty(), "a connection was left open");
}

#[test]
fn heartbeat_response_is_parsed_when_split_at_any_offset() {
    let at = || Address::Ip(([127, 0, 0, 1], 1).into());
    let good = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let bad = b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n";
    for (bytes, is_healthy) in [(&good[..], true), (&bad[..], false)] {
        for cut in 0..bytes.len() {
            let (mut probes, mut cx) = (Probes::default(), TestContext::default());
            probes.check_health(REPLICA, at(), &HealthCheck::heartbeat(), Instant::ZERO, &mut cx);
            let conn = cx.nth(0).expect("the probe did not connect");
            let mut input = Input::lent(&bytes[..cut], Instant::ZERO, None);
            assert_eq!(probes.on_bytes(conn, &mut input, &mut cx), None, "cut at {cut}");
            let used = cut - input.bytes().len();
            let mut input = Input::lent(&bytes[used..], Instant::ZERO, None);
            let result = probes.on_bytes(conn, &mut input, &mut cx);
            let Some(ProbeResult::Health(REPLICA, outcome)) = result else {
                panic!("cut at {cut}: {result:?}")
            };
            assert_eq!(outcome.is_ok(), is_healthy, "cut at {cut}");
        }
    }
}

#[test]
fn port_is_free_only_if_unused_on_both_loopback_addresses() {
    for taken in [None, Some(0), Some(1)] {
        let (mut probes, mut cx) = (Probes::default(), TestContext::default());
        probes.check_port(REPLICA, 5000, &mut cx);
        let at = |text: &str| Address::Ip(text.parse().expect("invalid address"));
        assert_eq!(cx.dialled, [at("127.0.0.1:5000"), at("[::1]:5000")]);
        let conns: Vec<ConnId> = cx.open.keys().copied().collect();
        let mut results = Vec::new();
        for (number, conn) in conns.into_iter().enumerate() {
            let is_taken = taken == Some(number);
            results.extend(if is_taken {
                probes.on_open(conn, &mut cx)
            } else {
                probes.on_close(conn, &mut cx)
            });
        }
        assert_eq!(results, [ProbeResult::Port(REPLICA, taken.is_none())], "{taken:?}");
        assert!(cx.open.is_empty(), "a connection was left open");
    }
}

#[test]
fn truncated_control_body_is_rejected() {
    let whole = br#"{"n":2,"hostnames":["S5","S6"]}"#;
    let expected = ReplicaSelection { count: 2, hostnames: vec!["S5".into(), "S6".into()] };
    assert_eq!(parse_selection(true, whole), Ok(expected));
    for cut in 0..whole.len() {
        assert!(parse_selection(true, &whole[..cut]).is_err(), "cut at {cut}");
    }
    let deep = "[".repeat(100_000);
    assert!(parse_selection(true, deep.as_bytes()).is_err());
}
