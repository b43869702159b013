//! Exports what an operator has set up, as of one moment, and imports the parts that no other route accepts.

use super::routes::{Answer, Call, TopicRoute};
use crate::cipher;
use crate::job::{Restriction, add_earlier_defaults};
use crate::node::Node;
use crate::state_machine::records::Record;
use crate::state_machine::secrets::Secret;
use crate::state_machine::{DefinitionFile, Operation, Reply};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use web::Method;

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::new(Method::Get, "/api/v1/backup", export).unlimited(),
    TopicRoute::new(Method::Put, "/api/v1/backup", import).body_max(16 << 20).unlimited(),
];

/// The version of the exported JSON. In version 1, the jobs have the defaults of release 0.1.6.
const FORMAT: u32 = 2;

fn export(_: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let store = node.store();
    let files = store.definitions().files.clone();
    let paused = store.definitions().schedules.by_name().filter(|schedule| schedule.is_paused);
    let paused: Vec<_> = paused.map(|schedule| schedule.id.clone()).collect();
    let specs = files.values().flat_map(|file| file.contents.jobs.values());
    let sets = specs.filter_map(|job| job.spec.options().inputs);
    let inputs: BTreeMap<_, _> =
        sets.filter_map(|set| Some((set.to_string(), store.topics.files.manifest(set)?.clone()))).collect();
    let (secrets, records) = (store.topics.secrets.clone(), store.topics.records.clone());
    Ok(Answer::compute(move || {
        let definitions = files.iter().map(|(name, file)| (name.clone(), with_stored_limits(&file.contents)));
        Ok(Answer::ok(json!({
            "format": FORMAT,
            "definitions": definitions.collect::<Value>(),
            "paused": paused,
            "inputs": inputs,
            "secrets": secrets.iter().collect::<Vec<_>>(),
            "history": records.all().collect::<Vec<_>>(),
        })))
    }))
}

/// Returns a file as the API accepts it. A job that an earlier release has stored names the limits that it got by default.
fn with_stored_limits(file: &DefinitionFile) -> Value {
    let mut source = file.to_source();
    for (name, job) in &file.jobs {
        if Restriction::ALL.into_iter().all(|each| job.spec.has(each)) {
            add_earlier_defaults(&mut source["jobs"][name]);
        }
    }
    source
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Import {
    secrets: Vec<Secret>,
    history: Vec<(String, VecDeque<Record>)>,
}

/// Stores the secrets that this cluster's key can decrypt, and returns the names of the others.
fn import(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    node.require_level(1, "restore")?;
    let Import { secrets, history } = serde_json::from_slice(&call.body)
        .map_err(|why| Reply::error(400, format!("invalid backup: {why}")))?;
    let key = node.config.cluster.key.as_ref();
    let (readable, others): (Vec<_>, Vec<_>) =
        secrets.into_iter().partition(|secret| cipher::open(key, &secret.name, &secret.sealed).is_some());
    let secrets =
        readable.into_iter().map(|Secret { name, sealed, .. }| Operation::SetSecret { name, sealed });
    let history = (!history.is_empty()).then_some(Operation::RestoreRecords(history));
    let skipped: Vec<_> = others.into_iter().map(|secret| secret.name).collect();
    Ok(Answer::ProposeThenReply(secrets.chain(history).collect(), Reply::ok(json!({"skipped": skipped}))))
}
