//! Event streams and streamed responses.

use super::sockets::HANDSHAKE;
use super::{Counter, get, open, read_until, simulate};
use ringwise::app::{App, ClientRequest, HttpError, Request, Response};
use ringwise::{SimHttp, sleep};
use std::future::pending;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

#[test]
fn requests_responses_and_apps_have_their_auto_traits() {
    fn check<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + std::fmt::Debug>() {}
    fn check_app<T: Send + Sync + Unpin + Clone>() {}
    check::<(Request, Response, HttpError)>();
    check_app::<(App, Response, HttpError)>();
}

/// An app whose responses send `first` and then wait forever, holding a clone of `counter`.
fn endless(counter: &Counter) -> App {
    let counter = counter.clone();
    App::new().get("/{kind}", async move |request, _| {
        let held = counter.clone();
        Ok(match request.path() {
            "/events" => Response::events(async move |events| {
                events.send_named("greeting", "first\nline").await?;
                held.add(pending().await);
                Ok(())
            })
            .cookie("seen", "1"),
            _ => Response::stream("text/plain", async move |body| {
                body.send("first").await?;
                held.add(pending().await);
                Ok(())
            }),
        })
    })
}

#[test]
fn idle_event_stream_gets_heartbeats_and_ends_at_shutdown() {
    let counter = Counter::default();
    simulate(endless(&counter), |sim| {
        let before = counter.holders();
        let client = open(sim, "GET /events", "");
        let text = read_until(sim, client, "event: greeting\ndata: first\ndata: line\n\n");
        for header in ["Content-Type: text/event-stream", "Cache-Control: no-store", "Set-Cookie: seen=1"] {
            assert!(text.contains(header), "{text}");
        }
        sim.run_for(Duration::from_secs(130));
        assert!(read_until(sim, client, ":\n\n").matches(":\n\n").count() >= 5);
        let began = sim.now();
        sim.shut_down();
        read_until(sim, client, "0\r\n\r\n");
        assert!(sim.now().since(began) < Duration::from_secs(5));
        assert_eq!(counter.holders(), before);
    });
}

#[test]
fn disconnect_cancels_the_closure() {
    let counter = Counter::default();
    simulate(endless(&counter), |sim| {
        let before = counter.holders();
        for (request, is_reset, seconds) in [
            ("GET /events", true, 5),
            ("GET /events", false, 5),
            ("GET /body", true, 5),
            ("GET /body", false, 70),
        ] {
            let client = open(sim, request, "");
            read_until(sim, client, "first");
            assert_eq!(counter.holders(), before + 1);
            if is_reset {
                sim.reset(client)
            } else {
                sim.finish(client)
            }
            assert!(
                sim.run_within(Duration::from_secs(seconds), |_| counter.holders() == before),
                "{request}"
            );
        }
    });
}

#[test]
fn head_request_does_not_start_the_closure() {
    let counter = Counter::default();
    simulate(endless(&counter), |sim| {
        let before = counter.holders();
        for request in ["HEAD /events", "HEAD /body"] {
            let client = open(sim, request, "Connection: close\r\n");
            sim.run_until(|sim| sim.is_closed(client));
            let text = read_until(sim, client, "200 OK");
            assert!(text.ends_with("\r\n\r\n") && !text.contains("first"), "{text}");
            assert_eq!(counter.holders(), before);
        }
    });
}

#[test]
fn slow_client_holds_back_the_sender_and_loses_nothing() {
    const EVENTS: usize = 2000;
    let sent = Counter::default();
    let counter = sent.clone();
    let app = App::new().get("/", async move |_, _| {
        let sent = counter.clone();
        Ok(Response::events(async move |events| {
            for number in 0..EVENTS {
                events.send(&format!("{number:01000}")).await?;
                sent.add(1);
            }
            Ok(())
        }))
    });
    simulate(app, |sim| {
        sent.reset();
        let client = open(sim, "GET /", "");
        sim.stall(client);
        sim.run_for(Duration::from_secs(10));
        assert!((1..EVENTS / 2).contains(&sent.get()), "{}", sent.get());
        sim.unstall(client);
        sim.run_until(|sim| sim.is_closed(client));
        let text = read_until(sim, client, "\r\n0\r\n\r\n");
        let numbers = text.lines().filter_map(|line| line.strip_prefix("data: ")?.parse::<usize>().ok());
        assert!(numbers.eq(0..EVENTS));
    });
}

#[test]
fn client_that_stops_reading_is_disconnected_but_a_slow_one_is_not() {
    let counter = Counter::default();
    let shared = counter.clone();
    let app = App::new().get("/{kind}", async move |request, _| {
        let held = shared.clone();
        Ok(match request.path() {
            "/events" => Response::events(async move |events| {
                let text = "x".repeat(1000);
                loop {
                    events.send(&text).await?;
                    held.add(1);
                }
            }),
            "/socket" => Response::socket(async move |socket| {
                loop {
                    socket.send_binary(&[0; 1000]).await?;
                    held.add(1);
                }
            }),
            _ => Response::stream("text/plain", async move |body| {
                loop {
                    body.send([0; 1000]).await?;
                    held.add(1);
                }
            }),
        })
    });
    simulate(app, |sim| {
        let before = counter.holders();
        for (request, headers) in [("GET /events", ""), ("GET /body", ""), ("GET /socket", HANDSHAKE)] {
            let client = open(sim, request, headers);
            sim.slow_down(client, 2000);
            // The client of the WebSocket answers no pings, so only the others may stay for long.
            sim.run_for(Duration::from_secs(if headers.is_empty() { 300 } else { 10 }));
            assert_eq!(counter.holders(), before + 1, "{request}");
            sim.stall(client);
            assert!(sim.run_within(Duration::from_secs(900), |_| counter.holders() == before), "{request}");
        }
    });
}

fn finite() -> App {
    App::new().get("/{kind}", async |request, _| {
        let response = Response::stream("text/plain", async move |body| {
            body.send("one ").await?;
            body.send("").await?;
            sleep(Duration::from_secs(1)).await;
            match request.path() {
                "/error" => Err("secret")?,
                "/panic" => panic!("secret"),
                _ => body.send(format!("two {}", request.path())).await,
            }
        });
        Ok(response.status(201))
    })
}

#[test]
fn streams_keep_the_order_of_pipelined_requests() {
    for places_max in [1, 4] {
        simulate(finite().server(|config| config.limits.places_max = places_max), |sim| {
            let client = open(sim, "GET /a", "");
            sim.send(client, "GET /b HTTP/1.0\r\n\r\n");
            sim.run_until(|sim| sim.is_closed(client));
            let text = read_until(sim, client, "two /a\r\n0\r\n\r\nHTTP/1.1 201");
            assert!(text.ends_with("\r\n\r\none two /b"), "{text}");
        });
    }
}

#[test]
fn failed_stream_is_visibly_incomplete() {
    simulate(finite(), |sim| {
        assert!(sim.http(ClientRequest::get("/error")).is_err());
        assert!(sim.http(ClientRequest::get("/panic")).is_err());
        assert_eq!(get(sim, "/a"), "201 one two /a");
    });
}

#[test]
fn stream_finishes_after_a_half_close_and_during_a_shutdown() {
    simulate(finite(), |sim| {
        let client = open(sim, "GET /a", "");
        sim.finish(client);
        read_until(sim, client, "one ");
        sim.shut_down();
        read_until(sim, client, "two /a\r\n0\r\n\r\n");
    });
}

#[test]
fn invalid_or_reused_live_response_gets_status_500() {
    let new = || Response::stream("text/plain", async |body| body.send("once").await);
    let app = App::with_state(new)
        .get("/header", async move |_, _| Ok(new().header("X", "\n")))
        .get("/reused", async |_, core| Ok(core.state(|response| response.clone())));
    ringwise::sim::seeds(1).cores(1).run(app.listen("localhost:80"), |sim| {
        assert!(get(sim, "/header").starts_with("500"));
        assert_eq!(get(sim, "/reused"), "200 once");
        assert_eq!(get(sim, "/reused"), "500 internal server error");
    });
}

#[test]
fn events_resume_after_the_last_id() {
    let app = App::new().get("/feed", async |request, _| {
        let last: u64 = request.header("last-event-id").unwrap_or("0").parse()?;
        Ok(Response::events(async move |events| {
            assert!(events.send_with_id("1\ndata: forged", "", "").await.is_err());
            events.send_with_id(last + 1, "note", "a").await
        }))
    });
    simulate(app, |sim| {
        let client = open(sim, "GET /feed", "Last-Event-ID: 7\r\n");
        assert!(!read_until(sim, client, "id: 8\nevent: note\ndata: a\n\n").contains("forged"));
    });
}
