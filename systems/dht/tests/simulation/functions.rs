//! Function libraries in the log, in snapshots and in FUNCTION DUMP.

use crate::{Dht, NODE, ask, check, config, node_setup};
use dht::{Config, Durability, Limits};
use sim::{Client, Simulation};

fn simulation(cores: u16) -> Simulation<Dht> {
    let limits = Limits { snapshot_after: 0, ..Limits::default() };
    let config = Config { durability: Durability::Sync, has_data: true, ..config(limits) };
    Simulation::new(1, node_setup(config).all_logs().cores(cores))
}

/// Loads a library whose only function has the same name and returns `result`.
fn load(simulation: &mut Simulation<Dht>, client: Client, name: &str, result: u8) {
    let function = format!("function_name='{name}', description='text', flags={{'no-writes'}}");
    let code = format!(
        "#!lua name={name}\\nredis.register_function{{{function}, callback=function() return {result} end}}"
    );
    let reply = format!("${}\r\n{name}", name.len());
    check(simulation, client, &[(&format!("FUNCTION LOAD REPLACE \"{code}\""), &reply)]);
}

/// Cuts the power, restarts the node, and checks that the reply to FUNCTION LIST is unchanged.
fn restart(simulation: &mut Simulation<Dht>) -> Client {
    let list = |simulation: &mut Simulation<Dht>| {
        let client = simulation.client();
        ask(simulation, client, "FUNCTION LIST WITHCODE\r\nPING", "+PONG\r\n")
    };
    let before = list(simulation);
    simulation.power_cut(NODE);
    simulation.restart(NODE);
    assert_eq!(list(simulation), before);
    simulation.client()
}

#[test]
fn libraries_are_recovered_on_every_core_from_the_log_and_from_snapshots() {
    for cores in [1, 3] {
        let mut simulation = simulation(cores);
        let client = simulation.client();
        for name in ["kept", "replaced", "deleted"] {
            load(&mut simulation, client, name, 1);
        }
        let client = restart(&mut simulation);
        check(
            &mut simulation,
            client,
            &[("FLUSHALL", "+OK"), ("SAVE", "+OK"), ("FUNCTION DELETE deleted", "+OK")],
        );
        load(&mut simulation, client, "replaced", 2);
        restart(&mut simulation);
        for _ in 0..2 * cores {
            let client = simulation.client();
            let calls = [
                ("FCALL_RO kept 0", ":1"),
                ("FCALL replaced 0", ":2"),
                ("FCALL deleted 0", "-ERR Function not found"),
            ];
            check(&mut simulation, client, &calls);
        }
        let client = simulation.client();
        check(&mut simulation, client, &[("FUNCTION FLUSH", "+OK")]);
        let client = restart(&mut simulation);
        check(&mut simulation, client, &[("FUNCTION LIST", "*0")]);
    }
}

#[test]
fn restore_follows_its_policy_and_changes_nothing_after_an_error() {
    let mut simulation = simulation(2);
    let client = simulation.client();
    load(&mut simulation, client, "a", 1);
    load(&mut simulation, client, "b", 1);
    simulation.send(client, "FUNCTION DUMP\r\nPING\r\n");
    simulation.run_until(|simulation| simulation.received(client).ends_with(b"+PONG\r\n"));
    let received = simulation.take_received(client);
    let start = received.iter().position(|byte| *byte == b'\n').expect("the reply has a header") + 1;
    let payload = &received[start..received.len() - "\r\n+PONG\r\n".len()];
    let escaped: String = payload.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    let restore = |policy: &str| format!("FUNCTION RESTORE \"{escaped}\" {policy}");
    check(&mut simulation, client, &[("FUNCTION DELETE a", "+OK")]);
    load(&mut simulation, client, "b", 2);
    load(&mut simulation, client, "c", 2);
    let missing = "-ERR Function not found";
    check(
        &mut simulation,
        client,
        &[(&restore("APPEND"), "-ERR Library b already exists"), ("FCALL a 0", missing)],
    );
    check(&mut simulation, client, &[(&restore("REPLACE"), "+OK"), ("FCALL b 0", ":1"), ("FCALL c 0", ":2")]);
    check(
        &mut simulation,
        client,
        &[(&restore("FLUSH"), "+OK"), ("FCALL a 0", ":1"), ("FCALL c 0", missing)],
    );
    restart(&mut simulation);
}
