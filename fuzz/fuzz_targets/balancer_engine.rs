//! Fuzzes the balancer's Docker client with Docker Engine responses that arrive in arbitrary pieces and in any order.
//! Nothing may panic, and every start and removal of a container must have exactly one result.
#![no_main]

use balancer::{ContainerEvent, Docker, Engine, ReplicaInstance, StopMode};
use libfuzzer_sys::fuzz_target;
use machine::{ConnId, Input, Instant, Signal};
use std::collections::BTreeMap;
use std::time::Duration;

type TestContext = sim::recording_context::RecordingContext<balancer::Message>;

/// Valid response bodies, which reach more code than random bytes would.
const ANSWERS: [&str; 8] = [
    "{}",
    r#"{"ApiVersion":"1.52","MinAPIVersion":"1.44"}"#,
    r#"[{"Id":"aa"},{"Id":"../b"},{"Id":7}]"#,
    r#"{"Id":"dd"}"#,
    r#"{"Id":"cc","Config":{"Labels":{"label":"net"}}}"#,
    r#"{"State":{"Running":true},"NetworkSettings":{"Networks":{"net":{"IPAddress":"10.0.0.9"}}}}"#,
    r#"{"State":{"Running":false,"ExitCode":3}}"#,
    "{\"Actor\":{\"ID\":\"dd\",\"Attributes\":{\"exitCode\":\"137\"}}}\n{",
];
const STATUSES: [u16; 8] = [200, 201, 204, 304, 404, 409, 500, 100];

struct Session {
    engine: Engine,
    cx: TestContext,
    left: BTreeMap<ConnId, Vec<u8>>,
    last_id: u32,
    started: BTreeMap<u32, u32>,
    removed: BTreeMap<u32, u32>,
}

impl Session {
    fn send(&mut self, conn: ConnId, bytes: &[u8]) {
        let left = self.left.entry(conn).or_default();
        left.extend_from_slice(bytes);
        let bytes = std::mem::take(left);
        let mut input = Input::lent(&bytes, Instant::ZERO, None);
        self.engine.on_bytes(conn, &mut input, &mut self.cx);
        let rest = input.bytes().to_vec();
        self.left.insert(conn, rest);
    }

    fn next_replica(&mut self) -> ReplicaInstance {
        self.last_id += 1;
        ReplicaInstance::new(0, self.last_id)
    }

    fn take_events(&mut self) {
        for event in self.engine.take_events() {
            match event {
                ContainerEvent::Started(replica, _) => *self.started.entry(replica.id).or_default() += 1,
                ContainerEvent::Removed(replica) => *self.removed.entry(replica.id).or_default() += 1,
                ContainerEvent::Died(..) => {}
            }
        }
    }
}

fuzz_target!(|data: &[u8]| {
    let docker = Docker {
        socket: "/run/docker.sock".into(),
        image: "image".into(),
        network: "net".into(),
        port: 5000,
        label: "label".into(),
        seccomp: None,
    };
    let mut session = Session {
        engine: Engine::new(&docker, Duration::from_secs(5), Signal::Interrupt),
        cx: TestContext::default(),
        left: BTreeMap::new(),
        last_id: 0,
        started: BTreeMap::new(),
        removed: BTreeMap::new(),
    };
    let (mut starts, mut removals) = (Vec::new(), Vec::new());
    let mut rest = data;
    while let Some((&[order, detail], after)) = rest.split_first_chunk::<2>() {
        rest = after;
        let conn = session.cx.nth(usize::from(detail & 7));
        match (order % 8, conn) {
            (0, _) => {
                let replica = session.next_replica();
                starts.push(replica.id);
                session.engine.start(replica, "S5", &mut session.cx);
            }
            (1, _) => {
                let replica = session.next_replica();
                removals.push(replica.id);
                let mode = if detail & 8 == 0 { StopMode::Graceful } else { StopMode::Kill };
                session.engine.remove(replica, "dd", mode, &mut session.cx);
            }
            (2, _) => {
                session.cx.now += Duration::from_secs(u64::from(detail));
                session.engine.tick(&mut session.cx);
            }
            (3, Some(conn)) => {
                session.engine.on_close(conn, &mut session.cx);
                session.cx.open.remove(&conn);
            }
            (4 | 5, Some(conn)) => {
                let count = usize::from(order >> 3).min(rest.len());
                let bytes = &rest[..count];
                rest = &rest[count..];
                session.send(conn, bytes);
            }
            (_, Some(conn)) => {
                let body = ANSWERS[usize::from(detail >> 3) % ANSWERS.len()];
                let status = STATUSES[usize::from(order >> 3) % STATUSES.len()];
                let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                session.send(conn, answer.as_bytes());
            }
            (_, None) => {}
        }
        session.take_events();
    }
    while let Some(conn) = session.cx.nth(0) {
        session.engine.on_close(conn, &mut session.cx);
        session.cx.open.remove(&conn);
        session.take_events();
    }
    for id in starts {
        assert_eq!(session.started.get(&id), Some(&1), "start {id} should have exactly one result");
    }
    for id in removals {
        assert_eq!(session.removed.get(&id), Some(&1), "removal {id} should have exactly one result");
    }
});
