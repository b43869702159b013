//! Groups of routes with a guard.

use super::{Counter, get, open, read_until, send, simulate};
use ringwise::app::{App, ClientRequest, Core, HttpError, Request, Response, Result};
use ringwise::http::Method;
use ringwise::sleep;
use std::time::Duration;

async fn user(request: &Request, _: Core) -> Result<String> {
    sleep(Duration::from_secs(1)).await;
    match request.cookie("user") {
        None => Err(HttpError::new(401, "log in")),
        Some("expired") => Err(HttpError::from_response(Response::redirect("/open"))),
        Some("panic") => panic!("secret"),
        Some(name) => Ok(name.into()),
    }
}

#[test]
fn handlers_run_only_if_the_guard_accepts() {
    let runs = Counter::default();
    let counter = runs.clone();
    let handler = async move |_, _, name: String| {
        counter.add(1);
        Ok(Response::text(name))
    };
    let app = App::new()
        .guarded(user, |group| {
            let group = group.get("/a", handler.clone()).post("/a", handler.clone());
            group.upload(Method::Put, "/a", handler).files("/files", env!("CARGO_MANIFEST_DIR"))
        })
        .guarded(
            async |request, _| Ok(request.path().len()),
            |group| group.get("/length", async |_, _, length| Ok(Response::json(&length))),
        )
        .get("/open", async |_, _| Ok(Response::text("open")));
    simulate(app, |sim| {
        runs.reset();
        for (method, path) in [
            (Method::Get, "/a"),
            (Method::Post, "/a"),
            (Method::Put, "/a"),
            (Method::Get, "/files/Cargo.toml"),
        ] {
            let request = |cookie| ClientRequest::new(method, path).header("Cookie", cookie);
            assert_eq!(send(sim, request("")), "401 log in");
            assert_eq!(send(sim, request("user=expired")), "303");
            assert_eq!(send(sim, request("user=panic")), "500 internal server error");
            assert!(send(sim, request("user=ann")).starts_with("200"));
        }
        assert_eq!(runs.get(), 3);
        assert_eq!(get(sim, "/open"), "200 open");
        assert_eq!(get(sim, "/length"), "200 7");

        // The rest of a refused upload is skipped, although the server had paused it.
        let client = open(sim, "PUT /a", "Content-Length: 1000000\r\n");
        sim.send(client, vec![0; 1_000_000]);
        sim.send(client, "GET /open HTTP/1.0\r\n\r\n");
        assert!(read_until(sim, client, "\r\n\r\nopen").starts_with("HTTP/1.1 401"));
    });
}
