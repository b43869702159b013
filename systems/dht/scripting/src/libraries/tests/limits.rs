//! Tests of the limits that Redis does not have.

use super::{check, evaluate, new_state};
use crate::{Failure, Host, Interpreter, Interrupt, Program};
use core::assert_matches;
use wire::resp::Version;

/// A host that interrupts a script at the first call of `tick`.
struct ImpatientHost;

impl Host for ImpatientHost {
    fn call(&mut self, _: &[&[u8]], _: Version) -> Result<&[u8], Interrupt> {
        unreachable!("the scripts call no command")
    }

    fn tick(&mut self) -> Result<(), Interrupt> {
        Err(Interrupt)
    }

    fn is_permitted(&mut self, _: &[&[u8]]) -> Result<bool, &'static str> {
        Ok(false)
    }

    fn log(&mut self, _: u8, _: &[u8]) {}

    fn random_seed(&mut self) -> u64 {
        0
    }
}

#[test]
fn host_can_interrupt_a_single_long_call() {
    let mut interpreter = Interpreter::default();
    for call in [
        "cjson.encode, wide",
        "cmsgpack.pack, wide",
        "cjson.encode, ('x'):rep(1e5)",
        "cjson.decode, ('[0,'):rep(900)",
        "cjson.decode, (' '):rep(1e5)",
        r"cmsgpack.unpack, ('\0'):rep(2000)",
        "struct.size, ('x'):rep(2000)",
        "struct.unpack, 's', ('x'):rep(1e5)",
    ] {
        let body = format!("local wide = {{}} for i = 1, 100 do wide[i] = wide end pcall({call})");
        let script = interpreter.load_script(body.as_bytes()).unwrap();
        let result = interpreter.run(
            Program::Script(&script),
            &[],
            &[],
            &mut ImpatientHost,
            Version::Two,
            100,
            &mut Vec::new(),
        );
        assert_matches!(result, Err(Failure::Interrupted { .. }), "{call}");
    }
}

#[test]
fn long_error_message_is_cut() {
    assert_eq!(evaluate(&new_state(), "cjson.encode_keep_buffer(('x'):rep(1e5))").len(), "s:1: ".len() + 512);
}

#[test]
fn deepest_nesting_fits_in_half_of_a_thread_stack() {
    let cases = [
        ("#cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))", "2000"),
        (r#"#cjson.encode(cjson.decode(('{"a":'):rep(1000) .. 1 .. ('}'):rep(1000)))"#, "6001"),
        (
            r"type(cmsgpack.unpack(('\145'):rep(1000) .. '\0')), type(cmsgpack.unpack(('\129\161a'):rep(1000) .. '\0'))",
            "table table",
        ),
        (
            "cjson.decode_max_depth(1e9), cjson.decode(('['):rep(1e5))",
            "s:1: Found too many nested data structures (1001) at character 1001",
        ),
        (
            "local t = {} t[1] = t cjson.encode_max_depth(1e9) cjson.encode(t)",
            "s:1: Cannot serialise, excessive nesting (1001)",
        ),
        (r"cmsgpack.unpack(('\129'):rep(1e5))", "s:1: stack overflow (too many nested tables)"),
    ];
    std::thread::Builder::new().stack_size(1 << 20).spawn(move || check(&cases)).unwrap().join().unwrap();
}

#[test]
fn number_of_results_is_bounded() {
    check(&[
        (r"select('#', cmsgpack.unpack(('\161a'):rep(7900)))", "7900"),
        (
            r"cmsgpack.unpack(('\161a'):rep(7901))",
            "s:1: stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
        ),
        ("select('#', struct.unpack(('c'):rep(7900), ('a'):rep(7900)))", "7901"),
        ("struct.unpack(('c'):rep(7901), ('a'):rep(7901))", "s:1: stack overflow (too many results)"),
    ]);
}

#[test]
fn encoders_stop_at_the_memory_limit() {
    let lua = new_state();
    lua.set_memory_limit(1 << 20).unwrap();
    lua.load(
        "wide = {} for i = 1, 100 do wide[i] = wide end deep = {} for i = 1, 100 do deep = {deep, deep} end",
    )
    .exec()
    .unwrap();
    for code in [
        "cjson.encode(deep)",
        "cjson.encode_sparse_array(false, 0), cjson.encode({[2e9] = 1})",
        "cmsgpack.pack(wide)",
        "local s = ('x'):rep(1e5) return struct.pack('ssssssssssss', s, s, s, s, s, s, s, s, s, s, s, s)",
    ] {
        assert_eq!(evaluate(&lua, code), "s:1: not enough memory for the encoded string", "{code}");
    }
}

#[test]
fn decoders_keep_the_memory_limit() {
    const LIMIT: usize = 1 << 20;
    for decode in [
        "cjson.decode('[' .. ('[],'):rep(500) .. '0]')",
        r"cmsgpack.unpack('\222\2\1' .. ('\144\144'):rep(513))",
    ] {
        let lua = new_state();
        lua.set_memory_limit(LIMIT).unwrap();
        assert!(lua.load("cjson.decode('[')").exec().is_err());
        let result = evaluate(&lua, &format!("kept = {{}} for i = 1, 1000 do kept[i] = {decode} end"));
        assert!(result.contains("not enough memory"), "{result}");
        // The memory use may slightly exceed the limit, because `mlua` allocates closures for a protected call.
        assert!(lua.used_memory() < LIMIT + 1024, "{}", lua.used_memory());
        assert_eq!(lua.set_memory_limit(0).unwrap(), LIMIT);
    }
}
