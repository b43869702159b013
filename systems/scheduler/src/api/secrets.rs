//! The routes for secrets and for the default webhook, which is stored as a secret. No response contains a secret's value.

use super::routes::{Answer, Call, TopicRoute};
use crate::cipher;
use crate::job::secrets::{Webhook, check_name, check_url};
use crate::node::Node;
use crate::state_machine::secrets::DEFAULT_WEBHOOK;
use crate::state_machine::{Operation, Reply};
use serde_json::{Value, json};
use web::Method;

/// The maximum size of a secret's value in bytes. A secret is passed to a job's program as an environment variable, and Linux guarantees
/// only 128 KiB for the arguments and environment of a new program. A job's own command and environment may take 112 KiB
/// (`COMMAND_BYTES_MAX`), which leaves these 16 KiB for secrets.
const VALUE_BYTES_MAX: usize = 16 * 1024;

pub(super) const ROUTES: &[TopicRoute] = &[
    TopicRoute::get("/api/v1/secrets", list),
    TopicRoute::new(Method::Put, "/api/v1/secrets/{name}", set).body_max(1 << 20),
    TopicRoute::new(Method::Delete, "/api/v1/secrets/{name}", remove),
    TopicRoute::get("/api/v1/webhook", show_webhook),
    TopicRoute::new(Method::Put, "/api/v1/webhook", set_webhook).unlimited(),
    TopicRoute::new(Method::Delete, "/api/v1/webhook", remove_webhook).unlimited(),
    TopicRoute::post("/api/v1/webhook/test", test_webhook),
];

fn invalid(why: String) -> Reply {
    Reply::error(400, why)
}

fn name(call: &Call) -> Result<String, Reply> {
    let name = call.parameter("name").to_owned();
    check_name(&name).map_err(invalid)?;
    call.permissions.check_secret(&name).map(|()| name)
}

/// Returns a text field of the body. The parser's own error is not used, because it may quote the body.
fn field(call: &Call, field: &str) -> Result<String, Reply> {
    let body: Value = serde_json::from_slice(&call.body).unwrap_or_default();
    let text = body[field].as_str().map(str::to_owned);
    text.ok_or_else(|| invalid(format!("the body must be JSON of the form {{\"{field}\": \"…\"}}")))
}

fn store(node: &Node, name: String, value: &str) -> Result<Answer, Reply> {
    let sealed =
        cipher::seal(node.config.cluster.key.as_ref(), &name, value).map_err(|why| Reply::error(409, why))?;
    Ok(Answer::Propose(vec![Operation::SetSecret { name, sealed }]))
}

/// Returns why a secret cannot be used, if it cannot.
fn problem(node: &Node, name: &str) -> Option<String> {
    node.store().topics.secrets.reveal(node.config.cluster.key.as_ref(), name).err()
}

fn list(_: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let secrets = node.store().topics.secrets.iter().filter(|secret| secret.name != DEFAULT_WEBHOOK);
    let secrets = secrets.map(|secret| {
        json!({ "name": secret.name, "updated_ms": secret.updated_ms, "problem": problem(node, &secret.name) })
    });
    Ok(Answer::ok(json!({ "secrets": secrets.collect::<Vec<_>>() })))
}

fn set(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let name = name(call)?;
    let value = field(call, "value")?;
    if !(1..=VALUE_BYTES_MAX).contains(&value.len()) || value.contains('\0') {
        return Err(invalid(format!(
            "a secret's value must have 1 to {VALUE_BYTES_MAX} bytes, and no NUL byte"
        )));
    }
    store(node, name, &value)
}

fn remove(call: &Call, _: &mut Node) -> Result<Answer, Reply> {
    Ok(Answer::Propose(vec![Operation::RemoveSecret { name: name(call)? }]))
}

fn show_webhook(_: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let topics = &node.store().topics;
    Ok(Answer::ok(json!({
        "set": topics.secrets.contains(DEFAULT_WEBHOOK),
        "problem": problem(node, DEFAULT_WEBHOOK),
        "pending": topics.outbox.totals.pending(),
        "delivered": topics.outbox.totals.delivered,
        "dropped": topics.outbox.totals.dropped,
    })))
}

fn set_webhook(call: &Call, node: &mut Node) -> Result<Answer, Reply> {
    let url = field(call, "url")?;
    match Webhook::of(&url) {
        mail @ Webhook::Mail(_) => {
            mail.check().map_err(invalid).and(call.permissions.check_webhook(Some(&url)))?
        }
        _ => check_url(&url).map_err(|why| invalid(format!("{why}; for mail, write mailto:ADDRESS")))?,
    }
    store(node, DEFAULT_WEBHOOK.into(), &url)
}

fn remove_webhook(_: &Call, _: &mut Node) -> Result<Answer, Reply> {
    Ok(Answer::Propose(vec![Operation::RemoveSecret { name: DEFAULT_WEBHOOK.into() }]))
}

fn test_webhook(_: &Call, node: &mut Node) -> Result<Answer, Reply> {
    match problem(node, DEFAULT_WEBHOOK) {
        Some(why) => Err(Reply::error(409, why)),
        None => Ok(Answer::Propose(vec![Operation::TestWebhook])),
    }
}
