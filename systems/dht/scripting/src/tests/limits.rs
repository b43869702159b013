//! Tests the bounds on time, memory and stack. Redis lacks most of them.

use super::Session;

const MEMORY_MAX: usize = 4 * 1024 * 1024;

#[test]
fn interrupt_cannot_be_caught() {
    let mut session = Session::default();
    for body in [
        "spin()",
        "pcall(spin)",
        "pcall(pcall, pcall, spin)",
        "xpcall(spin, spin)",
        "xpcall(error, spin)",
        "load(spin)",
        "load(function() return ' ' end)",
        "coroutine.resume(coroutine.create(spin))",
        "pcall(coroutine.wrap(function() pcall(spin) end))",
        "pcall(string.gsub, 'a', 'a', spin)",
        "pcall(table.sort, {1, 2}, spin)",
        "error(setmetatable({}, {__index = spin}))",
        "redis.pcall('interrupt')",
        "pcall(redis.call, 'interrupt')",
        "pcall(string.rep, 'x', 1e7)",
        "for i = 1, 100 do collectgarbage() end",
        "redis.log(0, ('x'):rep(6e4))",
        "local function tree(n) for i = 1, n do coroutine.wrap(tree)(n - 1) end end tree(50)",
        "do local t = {} t[1], t[2] = t, t return t end",
    ] {
        session.host = super::FakeHost { last_tick: Some(5), ..Default::default() };
        let reply = session
            .eval(&format!("local function spin() while true do end end {body} redis.log(0, 'went on')"));
        assert_eq!(reply, "interrupted script: <sha>, on @user_script:1.", "{body}");
        assert_eq!(session.host.log, [], "{body}");
        assert_eq!(session.eval("return {pcall(redis.call, 'ping')}"), "*2 :1 +PONG", "after {body}");
    }
}

#[test]
fn interrupt_names_the_running_line() {
    let mut session = Session::default();
    session.host.last_tick = Some(1);
    assert_eq!(
        session.eval("pcall(function()\nwhile true do end\nend)\n"),
        "interrupted script: <sha>, on @user_script:2."
    );
}

#[test]
fn host_gets_a_tick_for_every_ten_thousand_instructions() {
    let mut session = Session::default();
    session.eval("for i = 1, 205000 do end");
    assert_eq!(session.host.ticks, 20);
}

#[test]
fn memory_is_bounded_and_freed_after_a_failure() {
    let mut session = Session::default();
    session.interpreter.set_memory_max(MEMORY_MAX);
    for body in [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t = {t} end",
        "local t = {} while true do t = {t} pcall(function() t = {t, missing} end) end",
        "local t = {} for i = 1, 1e9 do t[i] = coroutine.create(function() end) end",
        "local t, s = {}, ('x'):rep(1e5) for i = 1, 1e9 do t[i] = redis.pcall('echo', s .. i) end",
        "local s = ('x'):rep(1e6) return redis.call('count', s, s, s, s, s)",
        "return string.rep('x', 2^31 - 1)",
        "return string.rep(('x'):rep(1e6), 2^31 - 1)",
        "return (('x'):rep(1e5):gsub('x', ('y'):rep(1e5)))",
        "assert(loadstring(('f(function() end) '):rep(1e5)))",
    ] {
        let reply = session.eval(body);
        assert!(reply.starts_with("-ERR") && reply.contains("not enough memory"), "{body}: {reply}");
        assert!(session.interpreter.memory().0 < MEMORY_MAX / 4, "{body}");
        assert_eq!(session.eval("return #redis.call('echo', ('x'):rep(1e6))"), ":1000000", "after {body}");
    }
}

/// Each call runs in a new Lua state, because mlua allocates for its references and errors only until it has enough spare ones.
#[test]
fn no_library_function_panics_at_the_memory_limit() {
    const LIMIT: usize = 1024 * 1024;
    let values = r#"
        local object, array, many = {}, {}, {}
        for level = 1, 100 do
            object = setmetatable({['key' .. level] = object}, {})
            array = setmetatable({array}, {__is_cjson_array = true})
            many[level] = 'text' .. level
        end
        local json, packed = ('["\\n",'):rep(100) .. '0x1' .. (']'):rep(100), ('\145'):rep(100) .. '\161x'
        local format, record = ('s'):rep(100), table.concat(many, '\0') .. '\0'
        cjson.decode_array_with_array_mt(true)"#;
    for call in [
        "cjson.encode(object)",
        "cjson.encode(array)",
        "cjson.decode(json)",
        "cjson.new().encode_invalid_numbers('null')",
        "cjson.encode_sparse_array(record)",
        "cmsgpack.pack(object, array, unpack(many))",
        "cmsgpack.unpack(packed)",
        "cmsgpack.unpack_limit(record, 100)",
        "struct.pack(format, unpack(many))",
        "struct.unpack(format, record)",
        "struct.size(format)",
        "bit.tohex(bit.bor(unpack(many)))",
        "math.random(unpack(many))",
        "string.rep(12345, 100)",
        "redis.call('count', unpack(many))",
        "redis.pcall('select', 99)",
        "redis.setresp(3) redis.call('debug', 'protocol', 'map')",
        "redis.acl_check_cmd(unpack(many))",
        "redis.log(0, 1.5, unpack(many))",
        "redis.sha1hex(1.5)",
        "redis.error_reply(record) redis.status_reply(record)",
        "pcall(pcall, cjson.encode, pcall)",
        "coroutine.wrap(function() cjson.encode(object) end)()",
        "loadstring(record)",
        "error(object)",
        "local _ = missing",
    ] {
        for free in [0, 100, 400, 1500, 6000] {
            let mut session = Session::default();
            session.interpreter.set_memory_max(LIMIT);
            let reply = session.eval(&format!(
                "{values}
                local rows = false
                local function fill(spare) while collectgarbage('count') * 1024 < {LIMIT} - spare do rows = {{rows}} end end
                collectgarbage()
                fill(200 + {free})
                {call}"
            ));
            let is_expected = !reply.contains("compiling") && !reply.contains("attempt to");
            assert!(is_expected, "{call}: {reply}");
            assert_eq!(session.eval("return cjson.encode({1})"), "$3 [1]", "after {call}");
        }
    }
}

#[test]
fn long_error_is_truncated() {
    for body in ["error(text, 0)", "error({err = text})", "return {err = text}"] {
        let reply = Session::default().eval(&format!("local text = ('x'):rep(3e6) {body}"));
        assert!((1_000_000..1_100_000).contains(&reply.len()), "{body}: {} bytes", reply.len());
    }
}

#[test]
fn errors_with_long_tracebacks_are_freed() {
    // The garbage in `weak` disappears only in a collection, and the loop allocates too little Lua memory to cause one.
    let body = "
        local name = ('n'):rep(1e5)
        local fail = loadstring('local ' .. name .. ' = bit.bor ' .. name .. '()')
        local ballast = ('x'):rep(2e7)
        collectgarbage()
        local weak = setmetatable({{}}, {__mode = 'v'})
        for i = 1, 200 do pcall(fail) end
        return #weak";
    assert_eq!(Session::default().eval(body), ":0");
}

#[test]
fn error_in_an_error_handler_at_the_memory_limit_is_caught() {
    let mut session = Session::default();
    session.interpreter.set_memory_max(32 * 1024 * 1024);
    // The handler of a stack overflow fills the memory, and then overflows the stack again inside `redis.call`.
    let body = "
        local call, gc = redis.call, collectgarbage
        local keep, count, list = {}, 0, false
        for i = 1, 64 do keep[i] = false end
        local function free() return 32 * 1024 * 1024 - gc('count') * 1024 end
        local function descend(depth)
            if depth == 8000 then
                gc()
                while free() > 400 do list = {list} end
                while free() >= 48 do count = count + 1 keep[count] = function() end end
            end
            if depth >= 7999 then call('echo', 'x') end
            descend(depth + 1)
            return 1
        end
        local function overflow() local a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, q, r, s, t overflow() return 1 end
        local is_first = true
        xpcall(overflow, function() if is_first then is_first = false descend(1) end end)
        list, keep = nil, nil
        gc()
        return call('echo', 'after')";
    assert_eq!(session.eval(body), "$5 after");
}

#[test]
fn garbage_of_a_successful_script_is_freed() {
    let mut session = Session::default();
    assert_eq!(session.eval("ARGV[2] = ('x'):rep(2e7) return 1"), ":1");
    assert!(session.interpreter.memory().0 < MEMORY_MAX);
}

#[test]
fn collector_cannot_be_stopped() {
    let mut session = Session::default();
    session.interpreter.set_memory_max(MEMORY_MAX);
    for options in ["'stop'", "'stop\\0'", "'setpause', 1e6", "'setstepmul', 1"] {
        let body = format!("pcall(collectgarbage, {options}) for i = 1, 2e5 do local t = {{}} end return 1");
        assert_eq!(session.eval(&body), ":1", "{options}");
    }
}

#[test]
fn recursion_fits_into_half_of_a_small_stack() {
    let cases = [
        ("local function f() ('a'):gsub('a', f) end f()", "C stack overflow"),
        (
            "local t = {} setmetatable(t, {__index = function() ('a'):gsub('a', t) end}) return t.x",
            "C stack overflow",
        ),
        ("local function f() assert(pcall(f)) end f()", "C stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "C stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "C stack overflow"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("return ('a'):rep(3e5):find(('a?'):rep(3e5))", "pattern too complex"),
        ("return ('a'):match(('b*'):rep(3e5))", "pattern too complex"),
        ("return ('a'):gmatch(('b-'):rep(3e5))()", "pattern too complex"),
        ("return string.gfind('a', ('b-'):rep(3e5))()", "pattern too complex"),
        ("return ('a'):gsub(('b*'):rep(3e5), '')", "pattern too complex"),
        ("return #('a'):rep(1000):match(('a?'):rep(1000))", ":1000"),
        ("local t = {} t[1] = t return t", "*1 *1 -ERR reached lua stack limit"),
        ("local t = {} t.map = {key = t} return t", "key -ERR reached lua stack limit"),
        ("local t = {} t.set = {[t] = true} return t", "*1 *1 -ERR reached lua stack limit"),
    ];
    let check = move || {
        let mut session = Session::default();
        for (body, expected) in cases {
            let reply = session.eval(body);
            assert!(reply.contains(expected), "{body}: {reply}");
        }
    };
    std::thread::Builder::new().stack_size(1024 * 1024).spawn(check).unwrap().join().unwrap();
}

#[test]
fn long_reply_is_an_error() {
    let expected = "-ERR Error running script <sha>, the reply is too long";
    let mut session = Session::default();
    assert_eq!(session.eval("return ('x'):rep(2^20)"), expected);
    assert_eq!(session.eval("local t = {('x'):rep(1000)} t[2], t[3] = t, t return t"), expected);
}

#[test]
fn command_can_have_thousands_of_words() {
    let mut session = Session::default();
    let mut count = |word, count| {
        session.eval(&format!(
            "local t = {{}} for i = 1, {count} do t[i] = {word} end return redis.call('count', unpack(t))"
        ))
    };
    assert_eq!(count("i", 7999), ":7999");
    assert_eq!(count("'w' .. i", 7999), ":7999");
}

#[test]
fn argument_above_the_memory_limit_does_not_affect_later_scripts() {
    let mut session = Session::default();
    session.interpreter.set_memory_max(MEMORY_MAX);
    let script = session.interpreter.load_script(b"return {#ARGV[1]}").unwrap();
    let (program, argument) = (crate::Program::Script(&script), vec![b'x'; 2 * MEMORY_MAX]);
    let result = session.interpreter.run(
        program,
        &[],
        &[&argument],
        &mut session.host,
        session.version,
        100,
        &mut Vec::new(),
    );
    assert!(result.is_err());
    assert_eq!(session.eval("return 1"), ":1");
}
