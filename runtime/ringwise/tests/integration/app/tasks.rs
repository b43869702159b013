//! The scheduling of handlers and other tasks, their limits, and shutdown.

use super::{Sim, get, simulate};
use ringwise::app::{App, ClientRequest, Response, Result};
use ringwise::task::{delay_shutdown, try_spawn_blocking, until_shutdown};
use ringwise::{CoreId, SimHttp, sim, sleep, spawn};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Returns an app in which each core has a list. A request for `/N` waits N seconds, appends N to the list of core 0, and responds with the
/// lists of all cores.
fn delayed_list() -> App<Vec<u32>> {
    App::with_state(Vec::new).get("/{seconds}", async |request, core| {
        let seconds = request.parameter("seconds")?;
        sleep(SECOND * seconds).await;
        core.call(CoreId(0), move |list| list.push(seconds)).await;
        Ok(Response::json(&core.call_all(|list| list.clone()).await))
    })
}

#[test]
fn pipelined_requests_run_in_order_and_are_answered_after_a_half_close() {
    simulate(delayed_list(), |sim| {
        let client = sim.client();
        sim.send(
            client,
            [3, 0, 2, 1].map(|n| format!("GET /{n} HTTP/1.1\r\nHost: localhost\r\n\r\n")).concat(),
        );
        sim.finish(client);
        sim.run_until(|sim| sim.is_closed(client));
        assert!(sim.received(client).ends_with(b"[[3,0,2,1],[],[]]"));
    });
}

#[test]
fn handler_finishes_after_its_client_has_left() {
    simulate(delayed_list(), |sim| {
        assert!(sim.http(ClientRequest::get("/9").timeout(SECOND * 5)).is_err());
        assert_eq!(get(sim, "/10"), "200 [[9,10],[],[]]");
    });
}

#[test]
fn shutdown_waits_for_handlers_and_spawned_tasks_until_its_timeout() {
    let app = delayed_list().post("/{seconds}", async |request, core| {
        spawn(delay_shutdown(async move {
            sleep(SECOND * request.parameter("seconds")?).await;
            core.fetch(ClientRequest::post("http://hooks.example")).await?;
            Result::<()>::Ok(())
        }));
        Ok(Response::empty(202))
    });
    sim::seeds(5).cores(2).run(app.listen("localhost:80"), |sim: &mut Sim<_>| {
        let webhook = sim.mock_http("http://hooks.example", |_| 200);
        sim.http_all(["/3", "/3600"].map(ClientRequest::post));
        let running = sim.start_http(ClientRequest::get("/2"));
        sim.run_for(SECOND);
        sim.allow_failures_of(ringwise::NodeId(0));
        sim.shut_down();
        assert_eq!(sim.wait_http(running).unwrap().status, 200);
        assert_eq!(webhook.requests().len(), 1);
    });
}

#[test]
fn background_task_runs_on_one_core_and_restarts_after_a_failure() {
    let app = delayed_list().background(async |core| {
        core.state(|list| list.push(7));
        match core.state(|list| list.len()) {
            1 => Err("the first run fails")?,
            2 => panic!("the second run panics"),
            _ => Ok(()),
        }
    });
    simulate(app, |sim| assert_eq!(get(sim, "/20"), "200 [[7,7,7,20],[],[]]"));
}

#[test]
fn task_that_is_always_ready_does_not_starve_requests() {
    let app = delayed_list().background(async |core| {
        while core.call(CoreId(0), |list| list.is_empty()).await {}
        Ok(())
    });
    sim::seeds(1).run(app.listen("localhost:80"), |sim: &mut Sim<_>| assert_eq!(get(sim, "/0"), "200 [[0]]"));
}

#[test]
fn too_many_tasks_get_503_until_some_finish() {
    let app = App::new().server(|config| config.limits.connections_max = 2).get("/", async |_, _| {
        for _ in 0..8 {
            spawn(delay_shutdown(sleep(SECOND)));
        }
        Ok(Response::empty(202))
    });
    sim::seeds(3).run(app.listen("localhost:80"), |sim: &mut Sim| {
        assert_eq!(get(sim, "/"), "202");
        assert_eq!(get(sim, "/"), "503 the server is busy");
        sim.run_for(SECOND * 2);
        assert_eq!(get(sim, "/"), "202");
    });
}

#[test]
fn full_pool_gets_503() {
    let app = App::new().get("/", async |_, _| {
        let mut started: Vec<_> = (0..2000).map(|_| try_spawn_blocking(|| Response::empty(200))).collect();
        Ok(started.remove(1999).await?)
    });
    simulate(app, |sim| assert_eq!(get(sim, "/"), "503 the server is busy"));
}

#[test]
fn shutdown_cancels_background_tasks_but_finishes_their_operations() {
    let app = App::new().background(async |core| {
        loop {
            drop(core.fetch(ClientRequest::post("http://hooks.example")));
            sleep(SECOND * 2).await;
        }
    });
    sim::seeds(3).run(app.listen("localhost:80"), |sim: &mut Sim| {
        sim.mock_http("http://hooks.example", |_| ringwise::MockResponse::new(200, "").after(SECOND * 3));
        sim.run_for(SECOND * 3);
        sim.shut_down();
        assert_eq!(Duration::from_nanos(sim.now().nanos()).as_secs(), 5);
    });
}

#[test]
fn local_task_that_is_always_ready_does_not_delay_the_shutdown() {
    let app = App::new().main(async |_| {
        spawn(std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            std::task::Poll::<()>::Pending
        }));
        Ok(())
    });
    sim::seeds(1)
        .timeout(SECOND / 10)
        .run(app, |sim: &mut Sim| sim.run_until(|sim| sim.drained(ringwise::NodeId(0))));
}

#[test]
fn states_and_calls_see_the_virtual_clock() {
    let app = App::with_state(ringwise::time::Instant::now).get("/", async |_, core| {
        sleep(SECOND * 20).await;
        Ok(Response::json(&core.call_all(|start| start.elapsed().as_secs()).await))
    });
    sim::seeds(3)
        .cores(2)
        .run(app.listen("localhost:80"), |sim: &mut Sim<_>| assert_eq!(get(sim, "/"), "200 [20,20]"));
}

#[test]
fn shutdown_waits_for_a_task_that_notices_it_only_after_a_chain_of_polls() {
    let app = App::with_state(|| false).main(async |core| {
        spawn(async move {
            until_shutdown(std::future::pending::<()>()).await;
            spawn(async move {
                for _ in 0..100 {
                    spawn(async {}).await.unwrap();
                }
                until_shutdown(std::future::pending::<()>()).await;
                sleep(SECOND).await;
                core.state(|is_saved| *is_saved = true);
            });
        });
        Ok(())
    });
    sim::seeds(3).run(app, |sim: &mut Sim<bool>| {
        sim.run_until(|sim| sim.drained(ringwise::NodeId(0)));
        assert!(sim.shard(ringwise::NodeId(0), CoreId(0)).state(|is_saved| *is_saved));
    });
}
