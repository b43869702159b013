//! The routes that store, list and delete files of definitions. Each such file defines named jobs and schedules.

use super::definition_file::{check_name, parse};
use super::routes::{Answer, Call, TopicRoute};
use crate::node::Node;
use crate::state_machine::{DefinitionChange, DefinitionFile, Operation, Reply};
use serde_json::{Value, json};
use std::sync::Arc;
use web::Method;

/// The maximum size of a file as JSON, in bytes.
const FILE_BYTES_MAX: usize = 16 << 20;

/// A longer `origin` is no path, and is ignored.
const ORIGIN_BYTES_MAX: usize = 4096;

const FILE: &str = "/api/v1/definitions/{file}";

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/definitions", list),
    // A file has the environment and the standard input of its jobs, so a read-only token is not enough to read it.
    TopicRoute::new(Method::Get, FILE, show),
    TopicRoute::new(Method::Put, FILE, put).query(&["dry_run", "origin"]).body_max(FILE_BYTES_MAX),
    TopicRoute::new(Method::Delete, FILE, delete).query(&["dry_run"]),
];

fn list(_: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let files = node.store().definitions().files.iter().map(|(name, file)| {
        let DefinitionFile { jobs, schedules, origin, .. } = &*file.contents;
        json!({"name": name, "jobs": jobs.len(), "schedules": schedules.len(), "applied_ms": file.applied_ms, "origin": origin})
    });
    Ok(Answer::ok(json!({"definitions": files.collect::<Value>()})))
}

fn show(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let file = existing(call, node)?;
    Ok(Answer::compute(move || Ok(Answer::ok(file.to_source()))))
}

fn put(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let body = call.body.clone();
    let secrets = node.store().topics.secrets.clone();
    let key = node.config.cluster.key.clone();
    let permissions = call.permissions.clone();
    let origin = call.query().get("origin").filter(|path| path.len() <= ORIGIN_BYTES_MAX).map(String::from);
    replace(call, node, move || {
        let mut file = parse(&body, &secrets, key.as_ref())?;
        file.jobs.values().try_for_each(|job| permissions.check_job(&job.spec.options()))?;
        file.schedules.values().try_for_each(|spec| permissions.check_schedule(spec))?;
        file.origin = origin;
        Ok(file)
    })
}

fn delete(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    existing(call, node)?;
    replace(call, node, || Ok(DefinitionFile::default()))
}

fn existing(call: &Call, node: &Node) -> Result<Arc<DefinitionFile>, Reply> {
    let name = call.parameter("file");
    let file = node.store().definitions().files.get(name).map(|file| file.contents.clone());
    file.ok_or_else(|| {
        Reply::error(
            404,
            format!("no definitions are stored under the name {name:?}; see `scheduler definitions`"),
        )
    })
}

/// Replaces a file's contents with the result of `read`. Nothing is written to the Raft log in a dry run, or if the contents are unchanged.
fn replace(
    call: &Call,
    node: &mut Node,
    read: impl FnOnce() -> Result<DefinitionFile, Reply> + Send + 'static,
) -> Result<Answer, Reply> {
    let name = call.parameter("file").to_owned();
    check_name(&name).map_err(|why| Reply::error(400, format!("file {name:?}: {why}")))?;
    let is_dry_run = match call.query().get("dry_run").as_deref() {
        None | Some("0" | "false") => false,
        Some("" | "1" | "true") => true,
        Some(other) => return Err(Reply::error(400, format!("dry_run={other} is neither true nor false"))),
    };
    // An unchanged file proposes nothing, but the stored copy may not be durable yet.
    if let Some(why) = node.refusal_of_changes(call.now.at).filter(|_| !is_dry_run) {
        return Err(Reply::error(503, why));
    }
    let old = node.store().definitions().contents(&name);
    let key = node.new_key();
    Ok(Answer::compute(move || {
        let new = read()?;
        let changes = old.changes(&new);
        let has_moved = new.origin.is_some() && new.origin != old.origin;
        if is_dry_run || (changes.is_empty() && !has_moved) {
            return Ok(Answer::ok(changes.into_json(&name, is_dry_run)));
        }
        let upload = DefinitionChange::upload(&key, &name, &new);
        let operations = upload.into_iter().map(Operation::Definitions).collect();
        Ok(Answer::ProposeThenReply(operations, Reply::ok(changes.into_json(&name, false))))
    }))
}
