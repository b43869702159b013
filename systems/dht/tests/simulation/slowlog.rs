//! SLOWLOG, LATENCY and the times in INFO, in simulations with slow events.

use crate::{Dht, ask, ask_for_a_second, check, config_with_frames, node_setup};
use dht::Limits;
use sim::{Faults, Simulation};
use std::time::Duration;

fn simulation(cores: u16, faults: Faults) -> Simulation<Dht> {
    Simulation::new(
        11,
        crate::always_spread(node_setup(config_with_frames(Limits::default())).cores(cores).faults(faults)),
    )
}

#[test]
fn slowlog_has_the_arguments_and_the_client() {
    let mut simulation = simulation(1, Faults::none());
    let client = simulation.client();
    check(
        &mut simulation,
        client,
        &[
            ("CLIENT SETNAME me", "+OK"),
            // The default threshold is 10 ms, so nothing has been logged yet.
            ("SLOWLOG LEN", ":0"),
            ("CONFIG SET slowlog-log-slower-than 0", "+OK"),
            ("SET key value", "+OK"),
            ("SET one 1\r\nSET two 2", "+OK\r\n+OK"),
        ],
    );
    let shown = ask(&mut simulation, client, "SLOWLOG GET 3", "me\r\n");
    assert!(shown.starts_with("*3\r\n*6\r\n"), "{shown}");
    let both =
        "*4\r\n$3\r\nSET\r\n$3\r\none\r\n$1\r\n1\r\n$43\r\n(the duration covers a batch of 2 commands)\r\n";
    assert!(shown.contains(both) || shown.contains("$43\r\n(the duration covers a batch of 2"), "{shown}");
    assert!(shown.contains("*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$5\r\nvalue\r\n"), "{shown}");
    assert!(shown.contains("$2\r\nme\r\n"), "{shown}");
    check(
        &mut simulation,
        client,
        &[
            ("CONFIG SET slowlog-max-len 2", "+OK"),
            ("SLOWLOG LEN", ":2"),
            ("CONFIG SET slowlog-log-slower-than -1", "+OK"),
            ("SLOWLOG RESET", "+OK"),
            ("SLOWLOG GET -1", "*0"),
        ],
    );
}

#[test]
fn slowlog_has_no_passwords() {
    let mut simulation = simulation(1, Faults::none());
    let client = simulation.client();
    ask(&mut simulation, client, "CONFIG SET slowlog-log-slower-than 0", "\r\n");
    ask(&mut simulation, client, "AUTH default sesame", "\r\n");
    ask(&mut simulation, client, "HELLO 2 AUTH default sesame", "*0\r\n");
    ask(&mut simulation, client, "PING\r\nAUTH default sesame", "+OK\r\n");
    let shown = ask_for_a_second(&mut simulation, client, "SLOWLOG GET\r\n");
    assert!(shown.contains("(redacted)") && shown.contains("AUTH") && shown.contains("HELLO"), "{shown}");
    assert!(!shown.contains("sesame"), "{shown}");
}

#[test]
fn slowlog_has_work_for_other_cores() {
    let mut simulation = simulation(3, Faults::none());
    let client = simulation.client();
    ask(&mut simulation, client, "CONFIG SET slowlog-log-slower-than 0", "\r\n");
    for key in 0..20 {
        check(&mut simulation, client, &[(&format!("SET key{key} value"), "+OK")]);
    }
    ask(&mut simulation, client, "MSET key1 a key2 b key3 c key4 d", "+OK\r\n");
    let shown = ask_for_a_second(&mut simulation, client, "SLOWLOG GET -1\r\n");
    assert!(shown.contains("$3\r\nset\r\n$5\r\nkey") && shown.contains("$5\r\ncore"), "{shown}");
    assert!(shown.contains("$4\r\nmset\r\n"), "{shown}");
    let info = ask_for_a_second(&mut simulation, client, "INFO commandstats\r\n");
    let line = info
        .lines()
        .find(|line| line.starts_with("cmdstat_set:calls=20,usec="))
        .expect("INFO should count 20 SETs");
    let usec: u64 = line.split(['=', ',']).nth(3).and_then(|usec| usec.parse().ok()).expect("a number");
    // Each of the 20 SETs takes 0.2 to 20 simulated microseconds on the client's core, and as much again if another core owns the key.
    assert!((4..=800).contains(&usec), "{line}");
    assert!(!line.contains("usec_per_call=0.00"), "{line}");
}

#[test]
fn each_command_has_a_latency_distribution() {
    let mut simulation = simulation(1, Faults::none());
    let client = simulation.client();
    check(&mut simulation, client, &[("SET key value", "+OK"); 20]);
    check(&mut simulation, client, &[("CLIENT SETNAME name", "+OK")]);
    let info = ask_for_a_second(&mut simulation, client, "INFO latencystats\r\n");
    for name in ["set", "client", "client|setname"] {
        assert!(info.contains(&format!("latency_percentiles_usec_{name}:p50=")), "{info}");
    }
    let histogram = ask_for_a_second(&mut simulation, client, "LATENCY HISTOGRAM set\r\n");
    assert!(histogram.contains("calls\r\n:20\r\n") && histogram.ends_with(":20\r\n"), "{histogram}");
}

#[test]
fn latency_has_samples_by_event() {
    let mut simulation = simulation(2, Faults { slow_event: 200, ..Faults::none() });
    let client = simulation.client();
    assert!(ask(&mut simulation, client, "LATENCY DOCTOR", "\n\r\n").contains("disabled"));
    check(&mut simulation, client, &[("CONFIG SET latency-monitor-threshold 1", "+OK")]);
    for key in 0..200 {
        check(&mut simulation, client, &[(&format!("SET key{key} v EX 1"), "+OK")]);
    }
    simulation.run_for(Duration::from_secs(5));
    let latest = ask_for_a_second(&mut simulation, client, "LATENCY LATEST\r\n");
    assert!(latest.contains("$7\r\ncommand\r\n") && latest.contains("$12\r\nexpire-cycle\r\n"), "{latest}");
    let kinds: usize = latest[1..].lines().next().and_then(|count| count.parse().ok()).expect("a count");
    assert!(ask_for_a_second(&mut simulation, client, "LATENCY HISTORY command\r\n").starts_with("*"));
    let picture = ask(&mut simulation, client, "LATENCY GRAPH command", "#\n\r\n");
    assert!(picture.contains("command - high "), "{picture}");
    assert!(ask(&mut simulation, client, "LATENCY DOCTOR", "\n\r\n").contains("latency spikes"));
    let dialog = [("CONFIG SET latency-monitor-threshold 0", "+OK"), ("LATENCY RESET command", ":1")];
    check(&mut simulation, client, &dialog);
    let left = ask(&mut simulation, client, "LATENCY RESET", "\r\n");
    let left: usize = left[1..].trim().parse().expect("a count");
    assert!((kinds - 1..=kinds + 2).contains(&left), "{left} of {kinds}");
    check(&mut simulation, client, &[("LATENCY LATEST", "*0")]);
}

#[test]
fn info_has_turns_and_memory() {
    let mut simulation = simulation(2, Faults::none());
    let client = simulation.client();
    check(&mut simulation, client, &[("SET key value", "+OK"), ("DEL key", ":1")]);
    simulation.send(client, b"INFO memory cores\r\n");
    simulation.run_for(Duration::from_secs(3));
    let info = String::from_utf8_lossy(simulation.received(client)).into_owned();
    let value = |name: &str| {
        let line = info.lines().find_map(|line| line.strip_prefix(name)).expect(name);
        line.parse::<u64>().expect("a number")
    };
    assert!(
        value("used_memory_peak:") > value("used_memory:"),
        "the peak should exceed the current use after a DEL: {info}"
    );
    assert!(info.contains("used_memory_rss:") && info.contains("core1_turns:turns="), "{info}");
}
