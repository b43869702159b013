//! The list of problems as JSON.

use super::reports::line;
use crate::controller::Controller;
use crate::proxy::Caller;
use machine::Instant;
use serde_json::{Value, json};

/// Returns the response of `/problems`, which is ordered by kind.
pub(super) fn report(controller: &Controller, caller: &Caller, now: Instant) -> String {
    let mut all = Vec::new();
    for app in [""].into_iter().chain(controller.apps.keys().map(|name| &**name)) {
        let problems = controller.problems.of(app, *caller != Caller::Viewer, now);
        all.extend(problems.into_iter().map(|(kind, text)| (kind, (!app.is_empty()).then_some(app), text)));
    }
    all.sort_by_key(|(kind, ..)| *kind);
    let entries = all.iter().map(|(kind, app, text)| json!({ "app": app, "kind": kind, "text": text }));
    line(&json!({ "problems": Value::from_iter(entries) }))
}

/// Returns the descriptions of an application's problems. The empty name selects those of the whole balancer.
pub(super) fn texts(controller: &Controller, app: &str, caller: &Caller, now: Instant) -> Value {
    controller.problems.of(app, *caller != Caller::Viewer, now).into_iter().map(|(_, text)| text).collect()
}
