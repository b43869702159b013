//! Tests how interpreters load, share and forget programs, and that runs are independent of each other.

use super::Session;
use crate::{Flags, Interpreter, Program};
use std::panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe, catch_unwind};

fn counter_library(step: u32) -> Vec<u8> {
    format!("#!lua name=counter\nlocal n = 0 redis.register_function('next', function() n = n + {step} return n end)").into()
}

#[test]
fn new_interpreter_is_empty_and_can_move_between_threads() {
    fn check(interpreter: impl Send + Sync + UnwindSafe + RefUnwindSafe + Into<Interpreter>) {
        assert_eq!(interpreter.into().memory(), (0, 0));
    }
    check(Interpreter::default());
}

#[test]
fn declared_flags_and_descriptions_are_returned() {
    let mut interpreter = Interpreter::default();
    let declared = Flags { has_shebang: true, ..Flags::default() };
    for (body, flags) in [
        ("return 1", Flags::default()),
        ("#!lua\n", declared),
        ("#!lua flags=no-writes,allow-oom\n", Flags { no_writes: true, allow_oom: true, ..declared }),
        (
            "#!lua flags=allow-stale flags=no-cluster\r\n",
            Flags { allow_stale: true, no_cluster: true, ..declared },
        ),
        ("#!lua flags=allow-cross-slot-keys\n", Flags { allow_cross_slot_keys: true, ..declared }),
    ] {
        assert_eq!(interpreter.load_script(body.as_bytes()).unwrap().flags, flags, "{body}");
    }
    let code = b"#!lua name=a\nredis.register_function('f', function() end)
        redis.register_function{function_name = 'g', callback = function() end, flags = {'NO-writes'}, description = 'text'}";
    let library = interpreter.load_library(code).unwrap();
    let [plain, described] = &library.functions[..] else { panic!("{library:?}") };
    assert_eq!((plain.flags, plain.description.as_deref()), (declared, None));
    assert_eq!(described.flags, Flags { no_writes: true, ..declared });
    assert_eq!(described.description.as_deref(), Some(&b"text"[..]));
}

#[test]
fn bytecode_is_not_accepted_as_a_script() {
    let expected =
        "-ERR Error compiling script (new function): user_script:1: unexpected symbol near 'char(27)'";
    assert_eq!(Session::default().eval("\x1bLuaQ"), expected);
}

#[test]
fn script_runs_on_another_interpreter_and_after_it_was_forgotten() {
    let script = Interpreter::default().load_script(b"#!lua\nreturn ARGV[1]").unwrap();
    let mut session = Session::default();
    assert_eq!(session.run(Program::Script(&script)), "$4 arg1");
    session.interpreter.forget_script(&script.sha);
    assert_eq!(session.run(Program::Script(&script)), "$4 arg1");
    session.interpreter.forget_scripts();
    assert_eq!(session.interpreter.memory(), (0, 0));
    assert_eq!(session.run(Program::Script(&script)), "$4 arg1");
}

#[test]
fn libraries_of_one_name_keep_their_own_variables() {
    let mut session = Session::default();
    let old = Interpreter::default().load_library(&counter_library(1)).unwrap();
    assert_eq!(session.run(Program::Function(&old, 0)), ":1");
    let new = session.interpreter.load_library(&counter_library(10)).unwrap();
    assert_eq!(session.run(Program::Function(&new, 0)), ":10");
    assert_eq!(session.run(Program::Function(&old, 0)), ":2");
    session.interpreter.forget_library("counter");
    assert_eq!(session.run(Program::Function(&new, 0)), ":10");
}

#[test]
fn forgotten_scripts_and_dropped_libraries_are_freed() {
    let mut interpreter = Interpreter::default();
    for number in 0..5000 {
        let script = interpreter.load_script(format!("return {number}").as_bytes()).unwrap();
        interpreter.forget_script(&script.sha);
        let code = format!("#!lua name=l{number}\nredis.register_function('f', function() end)");
        interpreter.load_library(code.as_bytes()).unwrap();
    }
    let (scripts, functions) = interpreter.memory();
    assert!(scripts.max(functions) < 200 * 1024, "{scripts} {functions}");
}

#[test]
fn interpreter_holds_more_scripts_than_mlua_has_references() {
    let mut session = Session::default();
    for number in 0..9000 {
        assert_eq!(session.eval(&format!("return {number}")), format!(":{number}"));
    }
}

#[test]
fn settings_and_seed_last_for_one_run() {
    let mut session = Session::default();
    assert_eq!(session.eval("cjson.encode_number_precision(2) return cjson.encode(1.234)"), "$3 1.2");
    assert_eq!(session.eval("return cjson.encode(1.234)"), "$5 1.234");
    assert_eq!(session.eval("redis.setresp(3) math.randomseed(1) math.random() return false"), ":0");
    assert_eq!(session.eval("return false"), "$-1");
    assert_eq!(session.host.seeds, 0);
    let body = "return {math.random(1e9), math.random(1e9)}";
    assert_ne!(session.eval(body), session.eval(body));
    assert_eq!(session.host.seeds, 2);
}

#[test]
fn log_joins_and_bounds_its_arguments() {
    let mut session = Session::default();
    session.eval("server.log(server.LOG_NOTICE, 'a', {}, 1.5) redis.log(0, ('x'):rep(1e6), 'y')");
    assert_eq!(session.host.log, [(2, "a 1.5".into()), (0, "x".repeat(64 * 1024))]);
}

#[test]
fn array_reply_is_ordered_however_lua_stores_it() {
    let body = "local t = {name = 1} for i = 5, 1, -1 do t[i] = i end t[7] = 7 return t";
    assert_eq!(Session::default().eval(body), "*5 :1 :2 :3 :4 :5");
}

#[test]
fn panic_of_the_host_passes_through_the_script() {
    let mut session = Session::default();
    for body in [
        "pcall(redis.call, 'panic')",
        "coroutine.resume(coroutine.create(function() redis.call('panic') end))",
    ] {
        assert!(catch_unwind(AssertUnwindSafe(|| session.eval(body))).is_err(), "{body}");
        assert_eq!(session.eval("return redis.call('ping')"), "+PONG");
    }
}
