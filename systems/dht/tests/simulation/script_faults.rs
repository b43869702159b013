//! Tests that an abandoned attempt to run a script leaves nothing behind. The script is either rolled back and run again because it takes
//! too long for a core, or fails because it exceeds a limit or panics.

use crate::{Dht, check, config, racing_setup};
use dht::Limits;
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
fn a_panic_fails_and_rolls_back_only_its_script() {
    let warn = |sentence: &str| assert!(!sentence.contains("a script logs"), "broken logger");
    let mut config = config(Limits::default());
    config.hooks.warn = Some(warn);
    let mut simulation = Simulation::<Dht>::new(1, racing_setup(1, config));
    let client = simulation.client();
    let body = "redis.call('APPEND', 'key', 'lost') pcall(redis.log, redis.LOG_WARNING, 'text')";
    let script = format!(r#"EVAL "{body}" 1 key"#);
    let load = format!(
        r##"FUNCTION LOAD "#!lua name=library\nredis.register_function('fail', function() {body} end)""##
    );
    let error = "-ERR Script failed because of an internal error: broken logger.";
    check(
        &mut simulation,
        client,
        &[
            ("SET key a", "+OK"),
            (&script, error),
            (&load, "$7\r\nlibrary"),
            ("FCALL fail 1 key", error),
            ("MULTI", "+OK"),
            ("APPEND key b", "+QUEUED"),
            (&script, "+QUEUED"),
            ("APPEND key c", "+QUEUED"),
            ("EXEC", &format!("*3\r\n:2\r\n{error}\r\n:3")),
            (r#"EVAL "return redis.call('GET', KEYS[1])" 1 key"#, "$3\r\nabc"),
        ],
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
