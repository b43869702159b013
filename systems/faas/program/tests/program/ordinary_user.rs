//! Runs `faas` as an unprivileged user with the usual limit of locked memory.

use crate::PROGRAM;
use cli_testing::ordinary_user::{User, check_access};
use cli_testing::{Program, TIMEOUT};
use std::time::{Duration, Instant};

/// Extracts a JSON string field that contains no quotes.
fn json_string<'a>(json: &'a str, key: &str) -> &'a str {
    let value = json.split(&format!("\"{key}\":\"")).nth(1).and_then(|rest| rest.split('"').next());
    value.unwrap_or_else(|| panic!("no {key} in {json}"))
}

/// Submits the pickled task `abs(-3)` and returns its ID.
fn task(faas: &Program) -> String {
    const ABS: &str = "gASVFAAAAAAAAACMCGJ1aWx0aW5zlIwDYWJzlJOULg==";
    const MINUS_THREE: &str = "gASVDAAAAAAAAABK/f///4WUfZSGlC4=";
    let body = format!("{{\"name\":\"abs\",\"payload\":\"{ABS}\"}}");
    let answer = faas.request("http", "POST", "/register_function", &body);
    let function = json_string(&answer, "function_id");
    let body = format!("{{\"function_id\":\"{function}\",\"payload\":\"{MINUS_THREE}\"}}");
    json_string(&faas.request("http", "POST", "/execute_function", &body), "task_id").to_owned()
}

#[test]
fn faas_runs_a_function() {
    let user = User::new(1, PROGRAM);
    let faas = user.start(&["serve", "--port", "0", "--store", "memory"]);
    let result = faas.request("http", "GET", &format!("/result/{}?wait=50", task(&faas)), "");
    assert_eq!(json_string(&result, "status"), "COMPLETED", "{result}");
}

#[test]
fn status_and_workers_routes_report_why_no_worker_starts() {
    let user = User::new(2, PROGRAM);
    let faas = user.start(&["serve", "--port", "0", "--store", "memory", "--python", "/nowhere/python3"]);
    let task = task(&faas);
    let until = Instant::now() + TIMEOUT;
    for path in [format!("/status/{task}"), "/workers".to_owned()] {
        while !faas.request("http", "GET", &path, "").contains("cannot start --python /nowhere/python3") {
            assert!(
                Instant::now() < until,
                "{path} lacks the reason: {}",
                faas.request("http", "GET", &path, "")
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    assert!(faas.request("http", "GET", "/readyz", "").contains("a local worker is not running"));
}

/// A request can run code as the user who started the server, so requests from other users are refused.
#[test]
fn other_local_users_are_refused() {
    let user = User::new(7, PROGRAM);
    for open in [&[][..], &["--insecure-open"]] {
        let faas =
            user.start(&[&["serve", "--port", "0", "--store", "memory", "--mode", "pull"], open].concat());
        check_access(&user, faas.value("http"), "/functions", !open.is_empty());
    }
}
