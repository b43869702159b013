//! RENAME, MOVE and COPY log only the keys of a large value, and a restart with any number of cores finds the value.

use crate::dump::{differences, dump};
use crate::resp::{Connection, Reply, Request};
use crate::{Dht, NODE, ask, config, node_setup, recovered_crossings};
use dht::{Config, Durability, Limits};
use sim::Simulation;

fn run(simulation: &mut Simulation<Dht>, requests: &[Request]) {
    for reply in Connection::open(simulation).ask(simulation, requests) {
        assert!(!matches!(reply, Reply::Error(_) | Reply::Integer(0)), "{reply:?}");
    }
}

fn log_bytes(simulation: &mut Simulation<Dht>) -> usize {
    let client = simulation.client();
    let info = ask(simulation, client, "INFO persistence", "\r\n\r\n");
    info.lines()
        .find_map(|line| line.strip_prefix("aof_current_size:")?.parse().ok())
        .expect("INFO has the field")
}

#[test]
fn moving_a_large_value_logs_only_its_keys() {
    let additions = [
        ("APPEND", "string", ""),
        ("HSETEX", "hash", "EX 90000 FIELDS 1 # "),
        ("RPUSH", "list", ""),
        ("SADD", "set", "#"),
        ("ZADD", "zset", "# #"),
        ("XADD", "stream", "* field "),
    ];
    let base = Config { durability: Durability::Sync, has_data: true, ..config(Limits::default()) };
    let mut setup = node_setup(base).all_logs().cores(3);
    setup.config.testing.small_bytes_max = None;
    let simulation = &mut Simulation::new(1, setup);
    for (command, key, words) in additions {
        let template = format!("{command} {key} {words}{}", "x".repeat(4000));
        let requests = (0..20).map(|number| Request::command(&template.replace('#', &number.to_string())));
        run(simulation, &Vec::from_iter(requests));
    }
    let before = log_bytes(simulation);
    for (_, key, _) in additions {
        let requests = [
            Request::command(&format!("EXPIRE {key} 100000")),
            Request::command(&format!("SET {key}1 replaced")),
            Request::command(&format!("RENAME {key} {key}1")),
            Request::transaction(&[format!("RENAMENX {key}1 {key}2"), format!("COPY {key}2 {key}")]),
            Request::command(&format!("EVAL redis.call('rename',KEYS[1],ARGV[1]) 1 {key}2 {key}3")),
            Request::command(&format!("MOVE {key}3 1")),
        ];
        run(simulation, &requests);
    }
    assert!(log_bytes(simulation) - before < 3000);
    let live = dump(simulation);
    for cores in [1, 2, 7] {
        simulation.power_cut(NODE);
        simulation.set_cores(NODE, cores);
        simulation.restart(NODE);
        assert_eq!(recovered_crossings(simulation, NODE, cores) > 0, cores > 1);
        assert_eq!(differences(&live, &dump(simulation)), [""; 0]);
    }
}
