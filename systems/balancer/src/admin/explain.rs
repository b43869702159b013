//! `/explain`: reports which replica would currently get a request with a given key, and why.

use super::reports::line;
use crate::balancing::{ChoiceReason, CoreView, Key};
use crate::config::{Config, KeyFrom};
use crate::replica_id::ReplicaIndex;
use crate::rules::Affinity;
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

/// Returns the JSON response of `/explain` for the key `text`: the candidate replicas in order of preference, the chosen
/// replica, and the reason for the choice.
pub(super) fn explain(config: &Config, view: &mut CoreView, text: &str, rng: &mut Rng) -> String {
    let affinity = Affinity::parse(text).filter(|_| config.rules.cookie.is_some());
    let pinned = affinity.and_then(|affinity| affinity.replica_in(view));
    let key = match config.balancing.key {
        KeyFrom::RequestId => Key::of_typed(text),
        KeyFrom::Path => Key::of_path(text),
        KeyFrom::Header(_) | KeyFrom::ClientIp => Key::of_text(text.as_bytes()),
    };
    let key = affinity.map_or(key, Affinity::key);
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
        _ if pinned.is_some() => "the cookie names it".to_owned(),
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
        chosen: pinned.or(choice.map(|choice| choice.replica)).map(name),
        why,
    })
}
