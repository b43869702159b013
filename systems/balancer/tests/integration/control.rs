//! Table tests of `/add` and `/rm`. Each case is a request body and its expected result.

use balancer::{
    ControlError, ReplicaSelection, error_body, is_json_type, list_body, names_to_add, names_to_remove,
    parse_selection,
};
use machine::{Seed, WallTime};

const PRESENT: [&str; 3] = ["Server-1", "Server-2", "Server-3"];

#[track_caller]
fn added(body: &str, slots_left: Option<usize>) -> Result<Vec<String>, String> {
    let mut rng = Seed::new(5).stream("names");
    parse_selection(true, body.as_bytes())
        .and_then(|selection| {
            names_to_add(selection, &PRESENT, slots_left, WallTime::from_millis(7), &mut rng)
        })
        .map_err(|ControlError(message)| message)
}

#[track_caller]
fn removed(body: &str) -> Result<Vec<String>, String> {
    let mut rng = Seed::new(5).stream("names");
    parse_selection(true, body.as_bytes())
        .and_then(|selection| names_to_remove(selection, &PRESENT, &mut rng))
        .map_err(|ControlError(message)| message)
}

#[test]
fn add_is_refused_by_the_first_check_that_fails() {
    let check = |body: &str, slots_left, expected: &str| {
        assert_eq!(added(body, slots_left), Err(expected.to_owned()), "{body}");
    };
    check("", None, "Payload is empty");
    check("null", None, "Payload is empty");
    check("{}", None, "Number of servers to add must be greater than 0");
    check(r#"{"n":0,"hostnames":["a","b"]}"#, None, "Number of servers to add must be greater than 0");
    check(r#"{"n":-3}"#, None, "Number of servers to add must be greater than 0");
    check(
        r#"{"n":1,"hostnames":["a","a"]}"#,
        Some(0),
        "Length of hostname list is more than newly added instances",
    );
    check(r#"{"n":2,"hostnames":["a","a"]}"#, Some(0), "Hostname list contains duplicates");
    check(r#"{"n":2,"hostnames":["Server-1"]}"#, Some(1), "Insufficient slots. Only 1 slots left");
    check(r#"{"n":2,"hostnames":["Server-1"]}"#, Some(2), "Hostnames `{'Server-1'}` are already in replicas");
    check(
        r#"{"n":2,"hostnames":["Server-3","Server-1"]}"#,
        None,
        "Hostnames `{'Server-3', 'Server-1'}` are already in replicas",
    );
    check(r#"{"n":1,"hostnames":["a b"]}"#, None, "Hostnames `{'a b'}` are not host names");
    check(r#"{"n":100000}"#, None, "There can be at most 1024 replicas");
    check(r#"{"n":1.5}"#, None, "`n` is not a whole number");
    check(r#"{"n":1,"hostnames":"a"}"#, None, "`hostnames` is not a list of strings");
    check(r#"{"n":1,"hostnames":[1]}"#, None, "`hostnames` is not a list of strings");
    check("[1]", None, "Payload is not a JSON object");
}

#[test]
fn body_without_a_json_content_type_counts_as_empty() {
    let check = |kind: Option<&str>, expected| {
        assert_eq!(is_json_type(kind.map(str::as_bytes)), expected, "{kind:?}");
    };
    check(Some("application/json"), true);
    check(Some("Application/JSON; charset=utf-8"), true);
    check(Some("application/problem+json"), true);
    check(Some("text/plain"), false);
    check(None, false);
    let empty = Err(ControlError("Payload is empty".into()));
    assert_eq!(parse_selection(false, br#"{"n":1}"#), empty);
}

#[test]
fn field_aliases_are_accepted() {
    let expected = Ok(ReplicaSelection { count: 2, hostnames: vec!["S5".into()] });
    for body in [
        r#"{"n":2,"hostnames":["S5"]}"#,
        r#"{"N":2,"replicas":["S5"]}"#,
        r#"{"n":"2","hostnames":["S5"]}"#,
        r#"{"n":2.0,"replicas":["S5"],"more":{}}"#,
    ] {
        assert_eq!(parse_selection(true, body.as_bytes()), expected, "{body}");
    }
}

#[test]
fn names_that_are_missing_are_generated() {
    let names = added(r#"{"n":3,"hostnames":["S5"]}"#, Some(3)).expect("the request is valid");
    assert_eq!((names.len(), names[0].as_str()), (3, "S5"));
    assert!(names[1..].iter().all(|name| name.starts_with("Server-") && name.ends_with("-007")), "{names:?}");
}

#[test]
fn generated_names_are_unique_up_to_the_replica_limit() {
    let names = added(r#"{"n":1021}"#, None).unwrap();
    let different: std::collections::BTreeSet<&String> = names.iter().collect();
    assert_eq!((names.len(), different.len()), (1021, 1021));
}

#[test]
fn rm_is_refused_by_the_first_check_that_fails() {
    let check = |body: &str, expected: &str| assert_eq!(removed(body), Err(expected.to_owned()), "{body}");
    check("", "Payload is empty");
    check("{}", "Number of servers to delete must be greater than 0");
    check(r#"{"n":0,"hostnames":["x"]}"#, "Number of servers to delete must be greater than 0");
    check(
        r#"{"n":4,"hostnames":["x"]}"#,
        "Number of servers to delete must be less than or equal to number of replicas",
    );
    check(
        r#"{"n":1,"hostnames":["x","Server-1"]}"#,
        "Length of hostname list is more than removable instances",
    );
    check(r#"{"n":2,"hostnames":["x","Server-1"]}"#, "Hostnames `{'x'}` are not in replicas");
}

#[test]
fn rm_removes_named_replicas_and_picks_the_rest_at_random() {
    let names = removed(r#"{"n":2,"hostnames":["Server-2"]}"#).expect("the request is valid");
    assert_eq!((names.len(), names[0].as_str()), (2, "Server-2"));
    assert!(names[1] == "Server-1" || names[1] == "Server-3");
    let all = removed(r#"{"n":3}"#).expect("the request is valid");
    assert!(PRESENT.iter().all(|name| all.iter().any(|removed| removed == name)));
}

#[test]
fn responses_are_compact_and_end_in_a_newline() {
    assert_eq!(
        list_body(&PRESENT),
        "{\"message\":{\"N\":3,\"replicas\":[\"Server-1\",\"Server-2\",\"Server-3\"]},\"status\":\"successful\"}\n"
    );
    assert_eq!(error_body("No \"x\""), "{\"message\":\"<Error> No \\\"x\\\"\",\"status\":\"failure\"}\n");
}
