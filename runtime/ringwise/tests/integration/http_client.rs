//! Simulated tests of the HTTP client, and of `SimHttp`.

use ringwise::http::Method;
use ringwise::http::client::{
    BlockingResponse, ClientConfig, ClientError, ClientErrorKind as Kind, ClientRequest, ClientResponse,
    HttpClient,
};
use ringwise::prelude::*;
use ringwise::sim::{self, Client, Faults, Say, Simulation};
use ringwise::{MockResponse, NodeId, SimHttp};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::net::UnixStream;

const URL: &str = "http://api.test";
const CANCEL_ODD: TimerId = TimerId(u64::MAX);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Plan {
    config: ClientConfig,
    requests: Vec<ClientRequest>,
    /// The time between two requests.
    interval: Duration,
    /// When to cancel the requests with odd indexes.
    cancel_after: Option<Duration>,
}

/// A service that sends the requests of a `Plan`. The service also serves one request on each accepted connection, and responds with that
/// request's path.
struct Caller {
    requests: Vec<ClientRequest>,
    http: HttpClient<usize>,
    results: BTreeMap<usize, Result<ClientResponse, ClientError>>,
    connection_count: usize,
    last_timer: Instant,
}

impl Service for Caller {
    type Config = Plan;
    type Message = ();

    fn start(plan: &Plan, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([127, 0, 0, 1], 80)));
        for index in 0..plan.requests.len() {
            cx.set_timer(TimerId(index as u64), SECOND + plan.interval * index as u32);
        }
        cx.set_timer_at(CANCEL_ODD, plan.cancel_after.map(|after| cx.now() + SECOND + after));
        let http = HttpClient::new(plan.config.clone());
        Self {
            requests: plan.requests.clone(),
            http,
            results: BTreeMap::new(),
            connection_count: 0,
            last_timer: cx.now(),
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        self.last_timer = cx.now();
        if timer == CANCEL_ODD {
            self.http.cancel(|index| index % 2 == 1, cx);
        } else if !self.http.on_timer(timer, cx) {
            self.http.send(self.requests[timer.0 as usize].clone(), timer.0 as usize, cx);
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if self.http.owns(conn) {
            self.http.on_bytes(conn, input, cx);
        } else if input.bytes().ends_with(b"\r\n\r\n") {
            let path = str::from_utf8(input.bytes()).unwrap().split(' ').nth(1).unwrap();
            input.consume(input.bytes().len());
            if path != "/silent" {
                cx.write(
                    conn,
                    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{path}", path.len()).as_bytes(),
                );
                cx.close(conn);
            }
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = ()>) {
        self.connection_count = cx.connections().len();
        while let Some((index, result)) = self.http.finished() {
            assert!(self.results.insert(index, result).is_none(), "request {index} finished twice");
        }
    }

    fn on_open(&mut self, conn: ConnId, _: Opened, cx: &mut impl Context<Message = ()>) {
        self.http.on_open(conn, cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        self.http.on_writable(conn, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        self.http.on_read_closed(conn, cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        self.http.on_close(conn, reason, cx);
    }
}

impl Plan {
    fn new(interval: Duration, requests: impl IntoIterator<Item = ClientRequest>) -> Self {
        Self { requests: requests.into_iter().collect(), interval, ..Self::default() }
    }

    fn run(self, test: impl FnMut(&mut Simulation<Caller>)) {
        sim::seeds(4).cores(1).faults(Faults::rough()).run(self, test);
    }
}

fn caller(sim: &Simulation<Caller>) -> &Caller {
    sim.shard(NodeId(0), CoreId(0))
}

/// Runs the plan to its end, and checks that nothing remains open. Returns each status and body, or the error message.
fn outcomes(sim: &mut Simulation<Caller>) -> Vec<String> {
    sim.run_for(100 * SECOND);
    assert_eq!((caller(sim).http.len(), caller(sim).connection_count), (0, 0));
    let describe = |result: &Result<ClientResponse, ClientError>| match result {
        Ok(response) => format!("{} {}", response.status, response.text()),
        Err(error) => error.to_string(),
    };
    caller(sim).results.values().map(describe).collect()
}

#[track_caller]
fn assert_outcomes(sim: &mut Simulation<Caller>, expected: &[&str]) {
    let found = outcomes(sim);
    let matches = found.iter().zip(expected).all(|(found, expected)| found.contains(expected));
    assert!(matches && found.len() == expected.len(), "found {found:#?}, expected {expected:#?}");
}

fn numbered(count: usize) -> impl Iterator<Item = ClientRequest> {
    (0..count).map(|index| ClientRequest::get(format!("{URL}/{index}")))
}

/// Starts a server at `URL` that answers each request head with raw bytes, and then calls `then`.
fn serve_raw(sim: &mut Simulation<Caller>, response: &str, then: fn(&mut Say)) {
    let response = response.to_owned();
    sim.serve_at(
        Address::Name("api.test".into(), 80),
        move |_: Client, input: &mut Vec<u8>, reply: &mut Say| {
            if input.ends_with(b"\r\n\r\n") {
                input.clear();
                reply.bytes(response.as_bytes());
                reply.wait(SECOND / 2);
                then(reply);
            }
        },
    );
}

#[test]
fn urls_become_an_address_and_a_head() {
    for (url, address, target, host) in [
        (" HTTP://Api.Test\n", "api.test:80", "/", "api.test"),
        ("https://a:443?b=c#d", "a:443", "/?b=c", "a"),
        ("http://a:/b c/ü%20?\r\nX: y", "a:80", "/b%20c/%C3%BC%20?%0D%0AX:%20y", "a"),
        ("http://[::1]/", "[::1]:80", "/", "[::1]"),
        ("https://[::1]:80/@b", "[::1]:80", "/@b", "[::1]:80"),
        ("http://a#@b", "a:80", "/", "a"),
        ("http://ann:secre%74@a:8/", "a:8", "/", "a:8\r\nAuthorization: Basic YW5uOnNlY3JldA=="),
    ] {
        let request = ClientRequest::get(url);
        assert_eq!(request.address().unwrap().to_string(), address);
        let head = String::from_utf8(request.to_bytes().unwrap()).unwrap();
        assert_eq!(head, format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n"));
    }
}

#[test]
fn headers_replace_defaults_but_not_the_framing() {
    let request =
        ClientRequest::put("/a?b").query("c", "&d").header("host", "e").header("Content-Length", "0");
    let expected = "PUT /a?b&c=%26d HTTP/1.1\r\nContent-Type: application/json\r\nhost: e\r\nContent-Length: 3\r\n\r\n[1]";
    assert_eq!(request.json(&[1]).to_bytes().unwrap(), expected.as_bytes());
}

#[test]
fn invalid_requests_fail_without_quoting_secrets() {
    let urls = "secret /secret ftp://secret http:///secret http://a:secret/@b http://a:0 http://a:+1 http://a:65536 \
        http://::1 http://[secret] http://secret\\@a http://a\r\nsecret http://ü";
    let others = [
        ClientRequest::get(URL).header("X", "secret\r\nY: z"),
        ClientRequest::get(URL).header("Token: secret", ""),
        ClientRequest::new(Method::Other("GET /"), URL),
        ClientRequest::new(Method::Connect, URL),
        ClientRequest::post(URL).json(&BTreeMap::from([((1, 2), "secret")])),
    ];
    Plan::new(SECOND, urls.split(' ').map(ClientRequest::get).chain(others)).run(|sim| {
        outcomes(sim);
        for (index, request) in caller(sim).requests.iter().enumerate() {
            let error = caller(sim).results[&index].clone().unwrap_err();
            assert_matches!(error.kind(), Kind::InvalidRequest(_), "{index}: {error}");
            assert!(!format!("{error} {error:?} {request:?}").contains("secret"), "{error}");
        }
    });
}

#[test]
fn responses_are_framed_and_only_clean_connections_are_reused() {
    #[track_caller]
    fn check(method: Method<'_>, response: &str, then: fn(&mut Say), expected: &str, connections: usize) {
        Plan::new(2 * SECOND, vec![ClientRequest::new(method, URL).body_max(4); 2]).run(|sim| {
            serve_raw(sim, &format!("HTTP/1.1 {response}").replace('\n', "\r\n"), then);
            assert_outcomes(sim, &[expected; 2]);
            assert_eq!(sim.served().len(), connections, "{response}");
        });
    }
    use Method::{Get, Head, Post};
    let stay = |_: &mut Say| {};
    let chunked = "200 OK\nTransfer-Encoding: chunked\n\n3\nabc\n";
    check(Get, "200 OK\nContent-Length: 4\n\nabcd", stay, "200 abcd", 1);
    check(Get, &format!("{chunked}1\nd\n0\nX: y\n\n"), stay, "200 abcd", 1);
    check(Get, "100 Continue\n\nHTTP/1.1 103 Hints\n\nHTTP/1.1 204 Empty\n\n", stay, "204", 1);
    check(Head, "200 OK\nContent-Length: 99\n\n", stay, "200", 1);
    check(Get, "304 Same\nContent-Length: 99\n\n", stay, "304", 1);
    check(Get, "302 Found\nLocation: /b\nContent-Length: 0\n\n", stay, "302", 1);
    check(Get, "200 OK\n\nabcd", Say::finish, "200 abcd", 2);
    check(Get, "204 Empty\nConnection: close\n\n", stay, "204", 2);
    check(Post, "204 Empty\n\n", Say::finish, "204", 2);
    check(Get, "204 Empty\n\nHTTP/1.1 304 Surplus\n\n", stay, "204", 2);
    check(Get, "200 OK\n\nab", Say::reset, "was reset before", 2);
    check(Get, chunked, Say::finish, "closed the connection before", 2);
    check(Get, chunked, stay, "within 30s", 2);
    check(Get, "200 OK\nContent-Length: 5\n\n", stay, "4 bytes", 2);
    check(Get, &format!("{chunked}2\nde"), stay, "4 bytes", 2);
    check(Get, "200 OK\n\nabcde", stay, "4 bytes", 2);
    check(Get, "fine\n\n", stay, "not HTTP", 2);
    check(Get, "101 Switch\n\n", stay, "not HTTP", 2);
    check(Get, &"100 Continue\n\nHTTP/1.1 ".repeat(17), stay, "too many 1xx", 2);
    check(Get, &format!("200 OK\nX: {}", "x".repeat(70_000)), stay, "headers are too long", 2);
}

#[test]
fn only_idempotent_requests_are_retried_and_only_once() {
    for (method, resets, expected, received) in
        [(Method::Put, 1, "200 b", 3), (Method::Put, 2, "reset", 3), (Method::Post, 1, "reset", 2)]
    {
        Plan::new(SECOND, vec![ClientRequest::new(method, URL).body("b"); 2]).run(|sim| {
            let mut count = 0;
            let mock = sim.mock_http(URL, move |request| {
                count += 1;
                if (2..2 + resets).contains(&count) {
                    MockResponse::reset()
                } else {
                    MockResponse::new(200, &*request.body)
                }
            });
            assert_outcomes(sim, &["200 b", expected]);
            assert_eq!(mock.requests().len(), received);
        });
    }
}

#[test]
fn limits_bound_connections_and_waiting_requests() {
    let others = vec![ClientRequest::get("http://other.test"); 2];
    let mut plan = Plan::new(Duration::ZERO, numbered(5).chain(others));
    plan.config.origin_connections_max = 2;
    plan.config.origin_waiting_max = 2;
    plan.config.requests_max = 5;
    plan.config.idle_max = 1;
    plan.requests[2] = ClientRequest::get(URL).timeout(SECOND / 2);
    plan.run(|sim| {
        sim.mock_http(URL, |request| MockResponse::new(200, &*request.path).after(SECOND));
        sim.mock_http("http://other.test", |_| 204);
        sim.run_for(4 * SECOND);
        assert_eq!(caller(sim).connection_count, 1);
        assert_outcomes(sim, &["200 /0", "200 /1", "within 500ms", "200 /3", "too many", "204", "too many"]);
        assert_eq!(sim.served().len(), 3);
        assert!(caller(sim).last_timer < Instant::ZERO + 10 * SECOND, "an idle client should have no timer");
    });
}

#[test]
fn waiting_requests_leave_room_for_other_origins() {
    let mut plan = Plan::new(Duration::ZERO, numbered(4).chain([ClientRequest::get("http://other.test")]));
    plan.config.origin_connections_max = 1;
    plan.config.requests_max = 4;
    plan.run(|sim| {
        sim.mock_http(URL, |_| MockResponse::from(200).after(SECOND));
        sim.mock_http("http://other.test", |_| 204);
        assert_outcomes(sim, &["200", "200", "200", "too many", "204"]);
    });
}

#[test]
fn cancelled_requests_free_their_place_and_have_no_result() {
    let mut plan = Plan { cancel_after: Some(SECOND), ..Plan::new(Duration::ZERO, numbered(5)) };
    plan.config.origin_connections_max = 2;
    plan.run(|sim| {
        let mock = sim.mock_http(URL, |request| MockResponse::new(200, &*request.path).after(2 * SECOND));
        assert_outcomes(sim, &["200 /0", "200 /2", "200 /4"]);
        assert_eq!(mock.requests().len(), 4);
    });
}

#[test]
fn errors_name_the_server_and_the_cause() {
    let urls =
        ["https://api.test", "https://expired.test", "http://ann:secret@unknown.test", "http://192.0.2.1"];
    Plan::new(SECOND, urls.map(ClientRequest::get)).run(|sim| {
        sim.mock_http(urls[0], |_| MockResponse::new(503, "\"secret\"").header("Retry-After", "1"));
        sim.mock_http(urls[1], |_| 200);
        sim.set_untrusted("expired.test", true);
        sim.set_unresponsive([192, 0, 2, 1].into(), true);
        assert_outcomes(
            sim,
            &["503", "feature `tls`", "to unknown.test:80 failed: cannot connect", "connection timed out"],
        );
        let response = caller(sim).results[&0].clone().unwrap();
        assert_eq!(response.header("retry-after"), Some("1"));
        let message = response.json::<u8>().unwrap_err().to_string();
        assert!(
            message.contains("api.test:443")
                && message.contains("expected u8")
                && !message.contains("secret")
        );
        assert_eq!(response.error_for_status().unwrap_err().kind(), &Kind::Status(503));
    });
}

#[test]
fn large_uploads_wait_for_room_and_stop_at_an_early_response() {
    let body: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(16_000);
    let socket = Address::Unix("/mock.sock".into());
    let refused = ClientRequest::post("/").connect_to(socket.clone()).body(&*body);
    let plan = Plan::new(SECOND, [ClientRequest::post(URL).body(&*body), refused.clone(), refused]);
    sim::seeds(1).cores(1).faults(Faults::none()).run(plan, |sim| {
        let mock = sim.mock_http(URL, |_| 201);
        sim.serve_at(socket.clone(), |_: Client, input: &mut Vec<u8>, reply: &mut Say| {
            if core::mem::take(input).starts_with(b"POST") {
                reply.bytes(b"HTTP/1.1 413 Large\r\nContent-Length: 0\r\n\r\n");
            }
        });
        assert_outcomes(sim, &["201", "413", "413"]);
        assert!(mock.requests()[0].body == body);
        assert_eq!(sim.served().len(), 3);
    });
}

#[test]
fn faults_neither_mix_up_responses_nor_repeat_a_post() {
    let request =
        |index: usize| ClientRequest::new([Method::Get, Method::Post][index % 2], format!("{URL}/{index}"));
    let mut plan = Plan::new(SECOND / 100, (0..60).map(request));
    plan.config.origin_connections_max = 3;
    plan.config.timeout = SECOND / 2;
    sim::seeds(30).cores(1).faults(Faults::harsh()).run(plan, |sim| {
        let mut rng = ringwise::Seed::new(sim.seed()).stream("mock");
        let mock = sim.mock_http(URL, move |request| match rng.below(20) {
            0 | 1 => MockResponse::reset(),
            2 => MockResponse::new(200, &*request.path).after(SECOND),
            _ => MockResponse::new(200, &*request.path),
        });
        let found = outcomes(sim);
        assert_eq!(found.len(), 60);
        assert!(found.iter().any(|outcome| outcome.starts_with("200")));
        for (index, outcome) in found.iter().enumerate() {
            assert!(*outcome == format!("200 /{index}") || outcome.contains("failed"), "{index}: {outcome}");
        }
        let mut posted = BTreeSet::new();
        assert!(
            mock.requests().into_iter().all(|request| request.method == "GET" || posted.insert(request.path))
        );
    });
}

#[test]
fn simulated_requests_end_with_their_response_or_an_error() {
    sim::seeds(20).faults(Faults::disastrous()).run::<Caller>(Plan::default(), |sim| {
        for _ in 0..20 {
            for (index, result) in sim.http_all(numbered(3)).into_iter().enumerate() {
                assert!(result.ok().is_none_or(|response| response.text() == format!("/{index}")));
            }
            sim.run_for(SECOND / 4);
        }
        sim.stop_faults();
        sim.run_for(10 * SECOND);
        let silent = ClientRequest::get("/silent").timeout(SECOND);
        assert_eq!(sim.http(silent).unwrap_err().kind(), &Kind::TimedOut(SECOND));
        let pending = sim.start_http(ClientRequest::get("/a"));
        sim.power_cut(NodeId(0));
        assert!(sim.wait_http(pending).is_err());
        assert!(sim.http(ClientRequest::get("/b")).is_err());
        sim.restart(NodeId(0));
        assert_eq!(sim.http(ClientRequest::get("/c")).unwrap().text(), "/c");
    });
}

#[test]
fn waiting_requests_that_time_out_together_are_not_dialled() {
    let mut plan = Plan::new(Duration::ZERO, numbered(10));
    plan.config.origin_connections_max = 1;
    sim::seeds(1).cores(1).faults(Faults::none()).run(plan, |sim| {
        sim.mock_http(URL, |_| MockResponse::from(200).after(60 * SECOND));
        assert_outcomes(sim, &["within 30s"; 10]);
        let mut metrics = Metrics::new();
        caller(sim).http.metrics(&mut metrics);
        assert_eq!(metrics.number("http_client_dials_total"), 1);
    });
}

#[test]
fn blocking_response_removes_framing_and_reports_truncation() {
    let fetch = |response: &[u8]| {
        let (client, mut server) = UnixStream::pair()?;
        server.write_all(response)?;
        server.shutdown(Shutdown::Write)?;
        io::read_to_string(BlockingResponse::fetch(client, ClientRequest::get("/"))?)
    };
    let whole = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n";
    assert_eq!(fetch(whole).unwrap(), "ab");
    for cut in 0..whole.len() {
        assert_eq!(fetch(&whole[..cut]).unwrap_err().kind(), io::ErrorKind::UnexpectedEof, "cut at {cut}");
    }
}
