//! `/explain`: reports which replica would currently get a request with a given key, and why.

use super::reports::line;
use crate::balancing::{ChoiceReason, CoreView, Key};
use crate::config::{Config, KeyFrom};
use crate::replica_id::ReplicaIndex;
use machine::Rng;
use serde::Serialize;

/// The order of the fields determines their order in the JSON.
#[derive(Debug, Serialize)]
struct Explanation<'a> {
    key: &'a str,
    candidates: Vec<Candidate>,
    chosen: Option<String>,
    why: String,
}

#[derive(Debug, Serialize)]
struct Candidate {
    hostname: String,
    in_flight: u32,
    bound: u32,
}

/// `{"key":…,"candidates":[{"hostname":…,"in_flight":n,"bound":n}],"chosen":…,"why":…}`
pub(super) fn explain(config: &Config, view: &mut CoreView, text: &str, rng: &mut Rng) -> String {
    let key = match config.key {
        KeyFrom::RequestId => Key::of_typed(text),
        KeyFrom::Path => Key::of_path(text),
        KeyFrom::Header(_) | KeyFrom::ClientIp => Key::of_text(text.as_bytes()),
    };
    let order = view.candidates(key);
    let choice = view.choose(key, &[], rng);
    let name =
        |index: ReplicaIndex| view.replica(index).map_or_else(String::new, |each| each.name.to_string());
    let candidate = |index: &ReplicaIndex| Candidate {
        hostname: name(*index),
        in_flight: view.load(*index).in_flight,
        bound: view.bound(*index),
    };
    let why = match choice.map(|choice| choice.reason) {
        Some(ChoiceReason::Owner) => "it owns the key and is below its load limit".to_owned(),
        Some(ChoiceReason::Jumped(jumps)) => {
            format!("the key's owner is at its load limit, so the key was rehashed {jumps} times")
        }
        Some(ChoiceReason::TwoChoices) => "it is the less loaded of two randomly chosen replicas".to_owned(),
        Some(ChoiceReason::LeastLoaded) => {
            "all candidates are at their load limit, and it is the least loaded replica".to_owned()
        }
        None => "no replica can take a request now".to_owned(),
    };
    line(&Explanation {
        key: text,
        candidates: order.iter().map(candidate).collect(),
        chosen: choice.map(|choice| name(choice.replica)),
        why,
    })
}
