//! Tests that responses issued on another core reach the right client, and that invalid responses become status 500.

use crate::real::DEADLINE;
use crate::relay::Relay;
use machine::NodeId;
use reactor::{ListenAddresses, RuntimeConfig};
use sim::Faults;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

pub(crate) const TRIALS: &[(&str, fn())] = &[
    ("other_cores::every_client_gets_its_own_responses_in_simulation", simulated),
    ("other_cores::every_client_gets_its_own_responses_on_real_cores", real),
    ("other_cores::a_response_on_another_node_reaches_no_client", other_node),
    ("other_cores::invalid_responses_become_500_and_the_connection_stays_open", invalid),
];

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n")
}

/// The bytes that one client sends, and the texts that it must receive in order. Each client uses unique tags such as
/// `<json-4>`. Only tags contain `<`, so counting that character counts the tags.
struct Exchange {
    request: Vec<u8>,
    expected: Vec<String>,
}

impl Exchange {
    fn new(number: usize) -> Self {
        let (mut request, mut expected) = (Vec::new(), Vec::new());
        let kinds: &[(&str, &[&str])] = match number % 3 {
            0 => &[("events", &["data: TAG\n\n"])],
            _ => &[
                ("respond", &["X-Tag: TAG\r\n", "\r\nTAG"]),
                ("json", &["\"TAG\""]),
                ("refuse", &["HTTP/1.1 409", "TAG"]),
                ("parts", &["X-Tag: TAG\r\n", "TAG\r\n0\r\n\r\n"]),
                ("shared", &["TAG\r\n4\r\nlast\r\n0\r\n\r\n"]),
            ],
        };
        for (how, texts) in kinds {
            request.extend(get(&format!("/{how}/%3C{how}-{number}%3E")).bytes());
            expected.extend(texts.iter().map(|text| text.replace("TAG", &format!("<{how}-{number}>"))));
        }
        if number % 3 == 1 {
            let upgrade = "\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                           Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
            let tag = format!("<socket-{number}>");
            request = get("/socket").replace("\r\n\r\n", upgrade).into_bytes();
            // A text frame whose mask is zero.
            request.extend([0x81, 0x80 | tag.len() as u8, 0, 0, 0, 0].into_iter().chain(tag.bytes()));
            expected = vec!["HTTP/1.1 101".to_owned(), tag.clone(), tag];
        }
        Self { request, expected }
    }

    /// Returns whether all expected texts have arrived. Panics on an extra tag, which would belong to another client.
    fn is_complete(&self, received: &[u8]) -> bool {
        let text = String::from_utf8_lossy(received);
        assert!(text.matches('<').count() <= self.expected.concat().matches('<').count(), "{text}");
        let mut expected = self.expected.iter();
        expected.try_fold(&*text, |rest, next| Some(rest.split_once(next)?.1)).is_some()
    }
}

fn simulated() {
    for cores in [2, 3] {
        sim::seeds(10).cores(cores).faults(Faults::rough()).run::<Relay>(crate::listen(), |sim| {
            // Later rounds reuse the table indexes of earlier connections, and some responses are for clients that have
            // disconnected.
            for round in 0..3 {
                let clients: Vec<_> =
                    (0..10).map(|number| (sim.client(), Exchange::new(10 * round + number))).collect();
                clients.iter().for_each(|(client, exchange)| sim.send(*client, &exchange.request));
                for (client, exchange) in &clients[..8] {
                    sim.run_until(|sim| exchange.is_complete(sim.received(*client)));
                }
                clients.iter().for_each(|(client, _)| sim.reset(*client));
            }
        });
    }
}

fn real() {
    let addresses = ListenAddresses::default();
    let at = addresses.reserve(([127, 0, 0, 1], 0).into()).expect("a free port");
    let (ready, is_ready) = std::sync::mpsc::channel();
    let server = std::thread::spawn(move || {
        let mut config = RuntimeConfig::new("relay", at);
        config.cores = reactor::allowed_cores().into_iter().take(2).collect();
        config.listen = addresses;
        config.on_ready = Box::new(move || ready.send(()).expect("the test stopped waiting for the server"));
        reactor::run::<Relay>(config).map(drop)
    });
    is_ready.recv().expect("the server starts");
    let send = |request: &[u8]| {
        let mut stream = TcpStream::connect(at).expect("the server is listening");
        stream
            .set_read_timeout(Some(DEADLINE))
            .and_then(|()| stream.write_all(request))
            .expect("the request is sent");
        stream
    };
    for round in 0..4 {
        let exchanges = (50 * round..50 * (round + 1)).map(Exchange::new);
        for (mut stream, exchange) in
            exchanges.map(|exchange| (send(&exchange.request), exchange)).collect::<Vec<_>>()
        {
            let (mut received, mut buffer) = (Vec::new(), [0; 4096]);
            while !exchange.is_complete(&received) {
                let count = stream.read(&mut buffer).unwrap_or(0);
                assert!(
                    count > 0,
                    "expected {:?} in {}",
                    exchange.expected,
                    String::from_utf8_lossy(&received)
                );
                received.extend(&buffer[..count]);
            }
        }
    }
    let _last = send(get("/quit/now").as_bytes());
    assert_eq!(server.join().expect("a core panicked"), Ok(()));
}

fn other_node() {
    sim::seeds(5).nodes(2).run::<Relay>(crate::listen(), |sim| {
        let [asker, bystander] = [0, 1].map(|node| sim.connect(NodeId(node), 0));
        // The bystander's first request has the same connection id and request number as the asker's request on the other node.
        // The bystander never sends the body, so its request stays unanswered.
        sim.send(bystander, get("/respond/own").replace("\r\n\r\n", "\r\nContent-Length: 1\r\n\r\n"));
        sim.run_for(Duration::from_secs(2));
        sim.send(asker, get("/node/secret"));
        sim.run_for(Duration::from_secs(2));
        assert_eq!(sim.counts().of("on_peer"), 1, "the request should reach the other node");
        assert_eq!((sim.received(asker), sim.received(bystander)), (&b""[..], &b""[..]));
    });
}

fn invalid() {
    let value = "the value of the header X-Tag contains a newline";
    for (path, status, words) in [
        ("/respond/a%0D%0ASet-Cookie:%20b", "500", value),
        ("/respond/a%0Ab", "500", value),
        ("/respond/a%00b", "500", value),
        ("/parts/a%0D%0ASet-Cookie:%20b", "500", value),
        ("/media/a%0ASet-Cookie:%20b", "500", "the value of the header Content-Type"),
        ("/name/a%0Ab", "500", r#""a\nb" is not a valid header name"#),
        ("/name/a%20b", "500", "is not a valid header name"),
        ("/status/42", "500", "42 is not an HTTP status"),
        ("/respond/%20a%20", "200", "X-Tag: a\r\n"),
        (
            "/name/Content-Length",
            "200",
            "GMT\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: 14\r\n\r\n",
        ),
    ] {
        for cores in [1, 2] {
            sim::seeds(1).cores(cores).run::<Relay>(crate::listen(), |sim| {
                let client = sim.client();
                sim.send(client, get(path) + &get("/respond/next"));
                sim.run_until(|sim| sim.received(client).ends_with(b"\r\n\r\nnext"));
                let text = String::from_utf8_lossy(sim.received(client));
                assert!(
                    text.starts_with(&format!("HTTP/1.1 {status}")) && text.contains(words),
                    "{path}: {text}"
                );
                assert!(!text.contains("Set-Cookie"), "{path}: {text}");
            });
        }
    }
}
