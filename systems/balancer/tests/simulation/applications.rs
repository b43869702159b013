//! Tests the routing of requests to applications, and random sequences of deploys under load.

use super::{at, take_head};
use balancer::{Application, Balancer, Config, Driver, History, Host, Output, OutputQuery, Route, Run};
use machine::NodeId;
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

type Sim = Simulation<Balancer>;

const NODE: NodeId = NodeId(0);

/// A fake `Host` that keeps one application's version history in memory, and can simulate a full disk.
#[derive(Debug, Default)]
struct Disk {
    saved: Mutex<Option<History>>,
    is_full: AtomicBool,
}

impl Host for Disk {
    fn save(&self, _: &str, history: &History) -> Result<(), String> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err("the disk is full".to_owned());
        }
        *self.saved.lock().expect("the lock is poisoned") = Some(history.clone());
        Ok(())
    }

    fn open_run(&self, _: &Run) -> Option<Box<str>> {
        unreachable!("static replicas have no processes")
    }

    fn close_run(&self, _: u32) {
        unreachable!("static replicas have no processes")
    }

    fn output(&self, _: &str, _: &OutputQuery) -> Output {
        Output::default()
    }
}

fn application(name: &str, host: &str, path: &str, port: u16) -> Application {
    let mut route = Route::default();
    route.hosts.extend((!host.is_empty()).then(|| host.into()));
    route.path = path.into();
    route.strips_path = name == "stripped";
    let mut config = super::config(Driver::Static(vec![at(port)]), 1);
    config.timeouts.start = Duration::from_secs(1);
    Application::new(name, route, config)
}

fn config(applications: &[Application], disk: &Arc<Disk>) -> Config {
    let mut config = super::config(Driver::Static(Vec::new()), 0);
    config.applications = Some(applications.into());
    config.host = Some(disk.clone());
    config
}

/// Starts a slow replica that responds with its port and the request's target.
fn serve(sim: &mut Sim, port: u16, status: u16) {
    sim.serve_at(at(port), move |_: Client, input: &mut Vec<u8>, output: &mut Say| {
        while let Some(head) = take_head(input) {
            let body = format!("{port} {}", head.split(' ').nth(1).unwrap_or_default());
            output.wait(Duration::from_millis(60));
            output.bytes(
                format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes(),
            );
        }
    });
}

/// Sends a POST request, which the balancer cannot retry.
fn post(sim: &mut Sim, port: u16, host: &str, target: &str) -> Client {
    let client = sim.connect(NODE, at(port));
    sim.send(client, format!("POST {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"));
    client
}

/// Returns the body of a successful response, or else the status.
fn outcome(sim: &mut Sim, client: Client) -> String {
    sim.run_until(|sim| sim.is_closed(client));
    let text = String::from_utf8_lossy(sim.received(client));
    let (head, body) = text.split_once("\r\n\r\n").expect("incomplete response");
    if &head[9..12] == "200" { body.to_owned() } else { head[9..12].to_owned() }
}

#[test]
fn requests_are_routed_by_host_and_longest_path() {
    let applications = [
        application("shop", "shop.example", "", 1),
        application("api", "shop.example", "/api", 2),
        application("stripped", "shop.example", "/api/v2", 3),
        application("tenants", "*.example", "", 4),
        application("anywhere", "", "/status", 5),
        application("numeric", "[::1]", "", 6),
    ];
    let mut sim = Sim::new(1, Setup::new(config(&applications, &Arc::default())).faults(Faults::none()));
    (1..=6).for_each(|port| serve(&mut sim, port, 200));
    sim.run_for(Duration::from_secs(2));
    let mut check = |host: &str, target: &str, expected: &str| {
        let client = post(&mut sim, 5000, host, target);
        assert_eq!(outcome(&mut sim, client), expected, "{host} {target}");
    };
    check("SHOP.Example.:8080", "/add", "1 /add");
    check("shop.example", "/apiary", "1 /apiary");
    check("shop.example", "/.well-known/a", "1 /.well-known/a");
    check("shop.example", "/api?next=/../", "2 /api?next=/../");
    check("shop.example", "/api/a%2Fb//c;d", "2 /api/a%2Fb//c;d");
    check("shop.example", "/api/v2", "3 /");
    check("other.example", "http://shop.example/api/v2/a?b", "3 /a?b");
    check("other.example", "/a/../status", "4 /a/../status");
    check("a.b.example", "/status", "5 /status");
    check("[::1]:5000", "/", "6 /");
    check("[::1]", "/", "6 /");
    for host in ["a.b.example", "example", ".example", ""] {
        check(host, "/", "404");
    }
    for path in [
        "/a/../api",
        "/api/..",
        "/api/%2E%2e/a",
        "/api/..;/a",
        "/api/..%5Ca",
        "/%61pi",
        "//api",
        "/api%2Fa",
        "/api;a",
    ] {
        check("shop.example", path, "400");
    }
}

/// A model of the versions that the balancer should have. Each version is identified by its replica's port, and the last
/// entry of `stack` is the active version.
#[derive(Clone)]
struct Model {
    stack: Vec<u16>,
    canary: Option<u16>,
}

impl Model {
    /// Returns the state after an operation, or `None` if the operation must fail.
    fn after(mut self, action: &str, healthy_port: Option<u16>) -> Option<Self> {
        match (action, self.canary.take()) {
            ("deploy", _) => self.stack.push(healthy_port?),
            ("deploy?canary=50", _) => self.canary = Some(healthy_port?),
            ("promote", canary) => self.stack.push(canary?),
            ("rollback" | "abort", Some(_)) => {}
            ("rollback", None) if self.stack.len() > 1 => self.stack.truncate(self.stack.len() - 1),
            _ => return None,
        }
        Some(self)
    }

    fn serves(&self, outcome: &str) -> bool {
        self.stack.last().into_iter().chain(&self.canary).any(|port| outcome == format!("{port} /"))
    }
}

#[test]
fn only_healthy_and_saved_versions_get_requests_and_no_request_fails() {
    for_seeds(20, |seed| {
        let disk = Arc::new(Disk::default());
        let configured = |port| {
            let mut shop = application("shop", "", "", port);
            shop.saved = disk.saved.lock().expect("the lock is poisoned").clone();
            config(&[shop], &disk)
        };
        let mut sim = Sim::new(seed, Setup::new(configured(1)).cores(3).faults(Faults::none()));
        serve(&mut sim, 1, 200);
        sim.run_for(Duration::from_secs(2));
        let mut model = Model { stack: vec![1], canary: None };
        for port in 2..14 {
            let action = ["deploy", "deploy", "deploy?canary=50", "promote", "abort", "rollback"]
                [sim.workload().below(6) as usize];
            let is_healthy = sim.workload().chance_per_mille(700);
            let fills_disk = sim.workload().chance_per_mille(150);
            serve(&mut sim, port, if is_healthy { 200 } else { 500 });
            let expected = model.clone().after(action, is_healthy.then_some(port)).filter(|_| !fills_disk);
            let is_deploy = action.starts_with("deploy");
            disk.is_full.store(fills_disk && !is_deploy, Ordering::Relaxed);
            let order = post(&mut sim, 5001, "localhost", &format!("/apps/shop/{action}"));
            if is_deploy {
                // A deploy makes the balancer request a reload of its configuration. The simulator does not act on that
                // request, so the test performs the reload itself. If `fills_disk` is set, the disk then becomes full while
                // the new version is starting.
                sim.run_for(Duration::from_millis(100));
                sim.reload(configured(port));
                sim.run_for(Duration::from_millis(100));
                disk.is_full.store(fills_disk, Ordering::Relaxed);
            }
            let mut clients = Vec::new();
            while !sim.is_closed(order) {
                assert!(clients.len() < 1000, "{action} does not end");
                clients.push(post(&mut sim, 5000, "shop", "/"));
                sim.run_for(Duration::from_millis(20));
            }
            assert_eq!(outcome(&mut sim, order).contains("successful"), expected.is_some(), "{action}");
            let before = model.clone();
            model = expected.unwrap_or(model);
            for client in clients {
                let outcome = outcome(&mut sim, client);
                assert!(before.serves(&outcome) || model.serves(&outcome), "{outcome} during {action}");
            }
            if disk.saved.lock().expect("the lock is poisoned").is_some()
                && sim.workload().chance_per_mille(300)
            {
                sim.kill(NODE);
                sim.set_config(NODE, configured(port));
                sim.restart(NODE);
                sim.run_for(Duration::from_secs(1));
            }
            let client = post(&mut sim, 5000, "shop", "/");
            assert!(model.serves(&outcome(&mut sim, client)), "after {action}");
        }
    });
}
