//! Fuzzes the request bodies of the balancer's `/add` and `/rm` endpoints, which add and remove replicas. Each body must be accepted or
//! refused without a panic. The body of an error response must be one line of JSON, and the names of added replicas must be valid host
//! names.
#![no_main]

use balancer::{ControlError, error_body, is_hostname, names_to_add, names_to_remove, parse_selection};
use libfuzzer_sys::fuzz_target;
use machine::{Seed, WallTime};

const PRESENT: [&str; 3] = ["Server-1", "Server-2", "S5"];

fuzz_target!(|data: &[u8]| {
    let Some((&first, body)) = data.split_first() else { return };
    let mut rng = Seed::new(u64::from(first)).stream("names");
    let outcome = parse_selection(first & 1 == 0, body).and_then(|selection| {
        let slots_left = (first & 2 == 0).then_some(usize::from(first >> 4));
        let wall = WallTime::from_millis(u64::from(first) * 977);
        let count = selection.count;
        let added = names_to_add(selection.clone(), &PRESENT, slots_left, wall, &mut rng);
        if let Ok(added) = &added {
            assert_eq!(added.len() as i64, count, "the number of replicas should match the request");
            assert!(added.iter().all(|name| is_hostname(name) && !PRESENT.contains(&&**name)));
        }
        let removed = names_to_remove(selection, &PRESENT, &mut rng);
        if let Ok(removed) = &removed {
            assert_eq!(removed.len() as i64, count, "the number of replicas should match the request");
            assert!(removed.iter().all(|name| PRESENT.contains(&&**name)));
        }
        added.and(removed)
    });
    if let Err(ControlError(sentence)) = outcome {
        let body = error_body(&sentence);
        assert_eq!(body.find('\n'), Some(body.len() - 1), "the error body should be one line: {body:?}");
        let body: serde_json::Value = serde_json::from_str(&body).expect("the error body should be JSON");
        assert_eq!(body["status"], "failure");
    }
});
