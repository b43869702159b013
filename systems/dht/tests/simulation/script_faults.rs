//! Tests that an abandoned attempt to run a script leaves nothing behind. The script is either rolled back and run again because it takes
//! too long for a core, or fails because it exceeds a limit.

use crate::{check, config, racing_setup};
use dht::{Dht, Limits};
use sim::Simulation;

fn start(limits: Limits) -> Simulation<Dht> {
    Simulation::new(1, racing_setup(1, config(limits)))
}

#[test]
fn a_restarted_function_does_not_see_the_variables_of_its_first_attempt() {
    let mut simulation = start(Limits::default());
    let client = simulation.client();
    let load =
        r##"FUNCTION LOAD "#!lua name=library\nlocal done redis.register_function('once', function(keys) "##
            .to_owned()
            + r#"if done then return 0 end done = true redis.call('SET', keys[1], 1) for i = 1, 3e6 do end return 1 end)""#;
    check(
        &mut simulation,
        client,
        &[(&load, "$7\r\nlibrary"), ("FCALL once 1 key", ":1"), ("EXISTS key", ":1")],
    );
}

#[test]
fn a_script_cannot_store_a_value_above_the_limit() {
    let mut simulation = start(Limits { value_max: 1000, ..Limits::default() });
    let client = simulation.client();
    let script = r#"EVAL "return redis.pcall('SET', KEYS[1], ('x'):rep(1001))" 1 key"#;
    let error = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    check(&mut simulation, client, &[(script, error), ("EXISTS key", ":0")]);
}
