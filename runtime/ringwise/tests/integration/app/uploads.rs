//! Streamed request bodies.

use super::{Counter, open, read_until, send, simulate};
use ringwise::app::{App, ClientRequest, Response};
use ringwise::http::Method;
use ringwise::{SimHttp, sleep};
use std::time::Duration;

const CHUNKED: &str = "Transfer-Encoding: chunked\r\n";

/// An app that counts a body's bytes after `?wait=` seconds, and counts its failed uploads in `failures`.
fn counting(failures: &Counter) -> App {
    let failures = failures.clone();
    App::new().body_max(10).upload_max(3_000_000).upload(Method::Put, "/", async move |mut request, _| {
        sleep(Duration::from_secs(request.query("wait")?.unwrap_or(0))).await;
        let mut size = 0;
        while let Some(part) = request.next_part().await.inspect_err(|_| failures.add(1))? {
            size += part.len();
        }
        Ok(Response::text(format!("size {size}.")))
    })
}

#[test]
fn paused_upload_resumes_and_the_connection_is_reused() {
    simulate(counting(&Counter::default()), |sim| {
        let client = open(sim, "PUT /?wait=100", "Content-Length: 2000000\r\n");
        sim.send(client, vec![0; 2_000_000]);
        sim.send(client, format!("PUT / HTTP/1.1\r\nHost: localhost\r\n{CHUNKED}\r\n2\r\nab\r\n0\r\n\r\n"));
        sim.finish(client);
        sim.run_for(Duration::from_secs(100));
        assert!(read_until(sim, client, "size 2.").contains("size 2000000."));
        assert_eq!(send(sim, ClientRequest::put("/")), "200 size 0.");
        let without_length = open(sim, "PUT /", "");
        read_until(sim, without_length, "size 0.");
    });
}

#[test]
fn server_does_not_read_ahead_of_the_handler() {
    let failures = Counter::default();
    simulate(counting(&failures), |sim| {
        // The server refuses the malformed chunk as soon as it reads that far.
        let client = open(sim, "PUT /?wait=100", CHUNKED);
        sim.send(client, [&b"100000\r\n"[..], &[0; 0x10_0000], b"\r\nmalformed\r\n"].concat());
        sim.run_for(Duration::from_secs(90));
        assert_eq!(sim.received(client), b"");
        sim.run_for(Duration::from_secs(10));
        read_until(sim, client, "HTTP/1.1 400");
    });
}

#[test]
fn incomplete_upload_fails_in_the_handler() {
    let failures = Counter::default();
    simulate(counting(&failures), |sim| {
        failures.reset();
        let [reset, finished, silent, oversized] = [(); 4].map(|()| open(sim, "PUT /", CHUNKED));
        for client in [reset, finished, silent] {
            sim.send(client, "5\r\nab");
        }
        sim.send(oversized, "ffffff\r\nab");
        sim.run_for(Duration::from_secs(5));
        sim.reset(reset);
        sim.finish(finished);
        sim.run_for(Duration::from_secs(40));
        for (client, status) in [(finished, "400"), (silent, "408"), (oversized, "413")] {
            let text = read_until(sim, client, &format!("HTTP/1.1 {status}"));
            assert_eq!(text.matches("HTTP/1.1").count(), 1);
        }
        assert_eq!(failures.get(), 4);
        let announced = open(sim, "PUT /", "Content-Length: 3000001\r\n");
        read_until(sim, announced, "HTTP/1.1 413");
    });
}

#[test]
fn upload_can_feed_a_streamed_response() {
    let app = App::new().upload(Method::Put, "/", async |mut request, _| {
        Ok(Response::stream("text/plain", async move |body| {
            while let Some(part) = request.next_part().await? {
                body.send(part).await?;
            }
            Ok(())
        }))
    });
    simulate(app, |sim| {
        let text: String = (0..200_000).map(|number| format!("{number} ")).collect();
        assert!(sim.http(ClientRequest::put("/").body(text.clone())).unwrap().text() == text);

        let client = open(sim, "PUT /", CHUNKED);
        sim.send(client, "1\r\n@\r\n");
        read_until(sim, client, "@\r\n");
        sim.send(client, "malformed\r\n");
        sim.run_until(|sim| sim.is_closed(client));
        assert_eq!(sim.received(client), b"");
        sim.shut_down();
    });
}
