//! Tests long-running scripts, which the server moves to a pool thread: BUSY, SCRIPT KILL, the time limit and a failing log. Random scripts
//! are part of the workload of `serializability` and `crashes`.

use crate::dump::dump;
use crate::model::scripts::{EXCEED_BUDGET, eval, load};
use crate::resp::{Command, Connection, Reply, Request};
use crate::{Dht, NODE, check, config, durable_config, node_setup};
use core::assert_matches;
use dht::{Config, Durability, Limits};
use sim::Simulation;
use std::time::Duration;

const BUSY: &str = "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
const WRITES: [&str; 7] = [
    "SETRANGE long 5 patch",
    "APPEND long tail",
    "SETBIT long 3 1",
    "SET short new",
    "SET absent new",
    "LPOP list",
    "PEXPIRE list 100000000",
];

/// A server with data, and a long script. Once started, the script executes [`WRITES`] and then does more work than a script may do on a
/// core, so the server rolls it back and runs it again on a pool thread.
struct LongScript {
    simulation: Simulation<Dht>,
    connection: Connection,
    request: Request,
}

impl LongScript {
    fn new(cores: u16, config: Config) -> Self {
        let mut simulation = Simulation::new(cores.into(), node_setup(config).all_logs().cores(cores));
        let mut connection = Connection::open(&mut simulation);
        let long = format!("MSET long {} short old", "x".repeat(40_000));
        let setup = [Request::Command(load(0)), Request::command(&long), Request::command("RPUSH list a b")];
        connection.ask(&mut simulation, &setup);
        let keys = ["long", "short", "absent", "list"].map(String::from);
        let calls: Vec<_> = WRITES.into_iter().chain([EXCEED_BUDGET]).map(Command::new).collect();
        Self { simulation, connection, request: Request::Command(eval(0, &keys.each_ref(), &calls)) }
    }

    fn start(&mut self, seconds: u64) {
        self.simulation.set_work_duration(Duration::from_secs(seconds)..=Duration::from_secs(seconds));
        self.connection.send(&mut self.simulation, std::slice::from_ref(&self.request));
        self.simulation.run_for(Duration::from_secs(1));
    }

    #[track_caller]
    fn expect_error(&mut self, after_seconds: u64, start: &str) {
        self.simulation.run_for(Duration::from_secs(after_seconds));
        let reply = self.connection.receive(&mut self.simulation, &self.request);
        assert_matches!(&reply, Reply::Error(text) if text.starts_with(start));
    }
}

#[test]
fn a_long_script_appears_in_the_slowlog() {
    let mut script = LongScript::new(1, config(Limits::default()));
    script.start(3);
    let simulation = &mut script.simulation;
    simulation.run_for(Duration::from_secs(3));
    let client = simulation.client();
    let shown = crate::ask_for_a_second(simulation, client, "SLOWLOG GET 1\r\n");
    assert!(shown.contains("\r\n:300") && shown.to_lowercase().contains("eval"), "{shown}");
}

#[test]
fn a_killed_script_changes_no_key_and_aborts_no_watcher() {
    for cores in [1, 4] {
        let mut script = LongScript::new(cores, config(Limits::default()));
        let before = dump(&mut script.simulation);
        let [watcher, early, late] = [(); 3].map(|()| script.simulation.client());
        let dialog = [("WATCH long short absent list", "+OK"), ("MULTI", "+OK"), ("GET short", "+QUEUED")];
        check(&mut script.simulation, watcher, &dialog);
        script.start(20);

        let simulation = &mut script.simulation;
        simulation.send(early, "GET short\r\nBLPOP list absent 0\r\n");
        simulation.run_for(Duration::from_secs(3));
        assert_eq!(simulation.received(early), b"", "requests wait until the threshold has passed");
        simulation.run_for(Duration::from_secs(2));
        assert_eq!(simulation.take_received(early), format!("{BUSY}\r\n").repeat(2).as_bytes());
        check(simulation, late, &[("SET short x", BUSY), ("DEL long list", BUSY), ("SCRIPT KILL", "+OK")]);

        script.expect_error(20, "ERR Script killed by user");
        check(&mut script.simulation, watcher, &[("EXEC", "*1\r\n$3\r\nold")]);
        check(
            &mut script.simulation,
            late,
            &[("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.")],
        );
        assert!(dump(&mut script.simulation) == before, "the script has changed the data");
    }
}

#[test]
fn a_script_at_its_time_limit_leaves_nothing_in_the_data_or_the_log() {
    for cores in [1, 4] {
        let mut script = LongScript::new(cores, durable_config(0, Durability::Sync));
        let before = dump(&mut script.simulation);
        script.start(400);
        script.expect_error(400, "ERR Script killed because it has reached the time limit");
        assert!(dump(&mut script.simulation) == before, "the script has changed the data");
        script.simulation.kill(NODE);
        script.simulation.restart(NODE);
        assert!(dump(&mut script.simulation) == before, "the script has changed the log");
    }
}

#[test]
fn a_long_script_is_not_acknowledged_if_the_log_fails_while_it_runs() {
    for cores in [1, 4] {
        let mut script = LongScript::new(cores, durable_config(0, Durability::Sync));
        script.simulation.set_work_duration(Duration::from_secs(2)..=Duration::from_secs(2));
        script.simulation.fill_disk(NODE);
        // Consecutive scripts of a pipeline run in one transaction. The second script is therefore already running when the server notices
        // that the first script's write could not be logged.
        let write = Request::command("EVAL redis.call('SET','short','other') 0");
        script.connection.send(&mut script.simulation, &[write.clone(), script.request.clone()]);
        script.connection.receive(&mut script.simulation, &write);
        script.expect_error(3, "MISCONF");
    }
}
