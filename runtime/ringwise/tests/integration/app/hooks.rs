//! Hooks around requests.

use super::{get, open, read_until, simulate};
use ringwise::app::{App, HttpError, Response};
use std::sync::{Arc, Mutex};

const HANDSHAKE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n";

#[test]
fn hook_sees_each_request_once_with_the_status_that_is_sent() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let lines = log.clone();
    let app = App::new()
        .post("/users/{id}", async |request, _| Ok(Response::json(&request.parameter::<u8>("id")?)))
        .around(async move |request, _, next| {
            let line = format!("{request:?} {:?}", next.route());
            let response = next.run(request).await;
            lines.lock().unwrap().push(format!("{line} {}", response.status_code()));
            Ok(response.header("X-Trace", "1"))
        })
        .around(async |request, _, next| match request.header("x-deny") {
            Some(_) => Err(HttpError::new(429, "wait")),
            None => Ok(next.run(request).await),
        })
        .get("/panic", async |_, _| panic!("a secret"))
        .get("/moved", async |_, _| Err(HttpError::from_response(Response::redirect("/"))))
        .get("/feed", async |_, _| Ok(Response::events(async |events| events.send("a").await)))
        .get("/socket", async |_, _| Ok(Response::socket(async |socket| socket.send("a").await)));
    simulate(app, |sim| {
        for (request, headers, route, status) in [
            ("POST /users/1", "", Some("/users/{id}"), 200),
            ("POST /users/a", "", Some("/users/{id}"), 400),
            ("GET /panic", "", Some("/panic"), 500),
            ("GET /panic", "X-Deny: 1\r\n", Some("/panic"), 429),
            ("GET /moved", "", Some("/moved"), 303),
            ("GET /feed", "", Some("/feed"), 200),
            ("GET /socket", HANDSHAKE, Some("/socket"), 101),
            ("GET /socket", "", Some("/socket"), 426),
            ("GET /nothing", "X-Deny: 1\r\n", None, 404),
            ("GET /users/1", "", None, 405),
            ("OPTIONS /users/1", "", None, 204),
            ("POST /users/1", "Origin: http://other.example\r\n", None, 403),
            ("POST /users/1", "Content-Length: 9999999\r\n", None, 413),
            ("POST /users/1", "Transfer-Encoding: chunked\r\n\r\nz", None, 400),
        ] {
            let client = open(sim, request, headers);
            let head = read_until(sim, client, "\r\n\r\n");
            assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
            assert_eq!(head.contains("X-Trace: 1"), route.is_some(), "{head}");
            assert_eq!(head.contains("Retry-After"), status == 429, "{head}");
            assert_eq!(log.lock().unwrap().split_off(0), [format!("{request} {route:?} {status}")]);
        }
        assert_eq!(get(sim, "/panic"), "500 internal server error");
        log.lock().unwrap().clear();
    });
}
