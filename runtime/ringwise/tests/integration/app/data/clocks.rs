//! Steps of the wall clock. Tables and timers must not depend on it, and handlers must see it, so that they can expire their own data.

use super::{app, on_both, random_node, restart_all, send};
use ringwise::app::{AppService, ClientRequest, Core, ReplicatedService, Request, Response, Result};
use ringwise::sim::{self, Faults, Simulation};
use ringwise::{NodeId, Service, SimHttp, sleep};
use std::time::Duration;

const SLEEP: Duration = Duration::from_millis(400);

async fn time_after_sleep(_: Request, core: Core) -> Result {
    sleep(SLEEP).await;
    Ok(Response::json(&core.wall_time().millis()))
}

#[test]
fn clock_steps_reach_handlers_but_affect_no_write_or_timer() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        let all = Vec::from_iter((0..sim.nodes()).map(NodeId));
        for count in 1..=6 {
            assert_eq!(send(sim, ClientRequest::post("/numbers/a")), (200, count.to_string()));
            let node = random_node(sim);
            let began_at = sim.now();
            let sleeping = sim.start_http_at(node, 0, ClientRequest::get("/time/after/sleep"));
            sim.run_for(SLEEP / 2);
            sim.step_clocks(&[node]);
            let seen_ms: u64 = sim.wait_http(sleeping).unwrap().text().trim().parse().unwrap();
            assert!((SLEEP..2 * SLEEP).contains(&sim.now().since(began_at)), "the step has moved a timer");
            assert!(
                sim.now_on(node).wall.millis().abs_diff(seen_ms) < 100,
                "the handler has missed the step"
            );
            sim.step_clocks(&all);
            if count % 2 == 0 {
                restart_all(sim, 2);
            }
        }
    }
    on_both!(app().get("/time/after/sleep", time_after_sleep), Faults::none(), test);
}
