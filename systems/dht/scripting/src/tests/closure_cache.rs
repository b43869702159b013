//! Tests that caching closures saves allocations, and changes no result.

use super::Session;

/// A script is rewritten to cache its closures only if it has several functions. These are enough.
const HELPERS: &str =
    "local function h1() end local function h2() end local function h3() end local function h4() end";

/// Returns the replies of three runs. `math.random` returns different numbers in each run.
fn replies(body: &str) -> [String; 3] {
    let mut session = Session::default();
    std::array::from_fn(|_| session.eval(body))
}

#[test]
fn later_runs_allocate_no_closures() {
    let body = format!(
        "local call = redis.call local before = collectgarbage('count') {HELPERS} --[==[ end ]] ]==]
        local g = function(a, before) return before end
        local function f(before) repeat if before then return call('end\\'', h1(), f(), [[do]]) end until KEYS.before end
        return collectgarbage('count') == before -- if"
    );
    assert_eq!(replies(&body), ["$-1", ":1", ":1"]);
}

#[test]
fn rewritten_script_has_the_same_replies() {
    for body in [
        "local function f() return n end return f()",
        "local function f() return 'x'..n end return f()",
        "local function f() local x = 1. n = 0 end f() return n",
        "local function f() return n end local function g() return f() end return g()",
        "local function f() local function g(n) end return n end return f()",
        "local function f() local n = n return n end return f()",
        "local a, t = 1, {} local function f() t[#t + 1] = 1 return #t end return f()",
        "local function f() return h1() end function h1() return n end return f()",
        "local function f() return h1() end h1, h2 = function() return n end return f()",
        "local function f(x) h1 = x end f(function() return n end) return h1()",
        "local function h1() return n end local function f() return h1() end return f()",
        "local function f(x) if x then f = x else return f end end f(n) return f",
        "local redis = {call = function() return n end} local c = redis.call local function f() return c() end return f()",
        "local c = redis.call and function() return n end local function f() return c() end return f()",
        "local c = redis.call local function f() return c() end c = function() return n end return f()",
        "local s = 0 for i = 1, 3 do local function f() return i end s = s + f() end return s",
        "local function f() -- end\r return '\\\\', \"--\", n end return {f()}",
        "local function f() ARGV[2] = 1 end f() return #ARGV",
        "local function f(x) return x < 2 and 1 or x * f(x - 1) end; return f(5);",
        "local\nfunction\nf(x)\nreturn x.y\nend\nf()\n",
        "local function f() error('message', 2) end\nf()",
        "local c = redis.missing local function f() c() end f()",
        "return select('#', ...)",
        "return arg",
        "local f = function() return n end; return f()",
        "local f = function(x) return x end; return f(n)",
        "local f = function() return f() end; return f()",
        "local f = function() end and function() return n end local function g() return f() end return g()",
        "return __cached_closure_0",
        "end, function()",
    ] {
        let body = format!(
            "local n = math.random(1e9) {HELPERS} local function h5() end local function h6() end {body}"
        );
        assert_eq!(replies(&body), replies(&format!("--[[__cached_closure_]] {body}")), "{body}");
    }
}
