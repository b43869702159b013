//! The stored secrets. The state machine holds only ciphertexts, and applying an entry needs no key.

use super::Reply;
use crate::cipher;
use crate::job::JobOptions;
use crate::job::secrets::{SEALED, Webhook};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::cluster_auth::Key;

/// The maximum number of secrets. At the limit, new secrets are refused, but existing secrets can still be updated.
const SECRETS_MAX: usize = 1000;

/// The secret that contains the URL of the cluster's default webhook. No job can read this secret, because its name contains a
/// space, which is invalid in a job's list of secrets.
pub(crate) const DEFAULT_WEBHOOK: &str = "default webhook";

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Secret {
    pub(crate) name: String,
    pub(crate) sealed: String,
    pub(crate) updated_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Secrets(BTreeMap<String, Arc<Secret>>);

impl Secrets {
    pub(super) fn set(&mut self, secret: Arc<Secret>) -> Reply {
        if self.0.len() >= SECRETS_MAX && !self.contains(&secret.name) {
            return Reply::error(
                409,
                format!("the cluster has {SECRETS_MAX} secrets, which is the limit: remove one"),
            );
        }
        let reply = Reply::ok(json!({ "name": secret.name }));
        self.0.insert(secret.name.clone(), secret);
        reply
    }

    pub(super) fn remove(&mut self, name: &str) -> Reply {
        match self.0.remove(name) {
            Some(_) => Reply::ok(json!({ "name": name })),
            None => Reply::error(404, format!("{} is not set", describe(name).0)),
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.0.values()
    }

    /// Returns a secret. If it is not set, returns an error message that shows the command to set it.
    pub(crate) fn get(&self, name: &str) -> Result<&Secret, String> {
        self.0.get(name).map(Arc::as_ref).ok_or_else(|| {
            let (subject, command) = describe(name);
            format!("{subject} is not set: run `{command}`")
        })
    }

    /// Checks that all secrets that a job uses are set.
    pub(crate) fn check(&self, options: &JobOptions) -> Result<(), String> {
        options.secrets.iter().try_for_each(|name| self.get(name).map(drop))?;
        self.check_webhook(options.notify.as_deref())
    }

    /// If `notify` is the name of a secret, checks that the secret is set.
    pub(crate) fn check_webhook(&self, notify: Option<&str>) -> Result<(), String> {
        let Some(Webhook::Secret(name)) = notify.map(Webhook::of) else { return Ok(()) };
        self.get(name).map(drop)
    }

    /// Decrypts a secret.
    pub(crate) fn reveal(&self, key: Option<&Key>, name: &str) -> Result<String, String> {
        cipher::open(key, name, &self.get(name)?.sealed).ok_or_else(|| {
            let (subject, command) = describe(name);
            format!("{subject} was encrypted with another cluster key: restore that --key-file, or run `{command}`")
        })
    }

    /// Returns the URL that a stored `notify` field refers to.
    pub(crate) fn reveal_webhook(&self, key: Option<&Key>, notify: &str) -> Result<String, String> {
        let sealed = match Webhook::of(notify) {
            Webhook::Sealed(sealed) => sealed,
            Webhook::Mail(_) => return Ok(notify.to_owned()),
            Webhook::None | Webhook::Url(_) | Webhook::Secret(_) => return self.reveal(key, notify),
        };
        cipher::open(key, SEALED, sealed).ok_or_else(|| {
            "its URL was encrypted with another cluster key: restore that --key-file, or submit or apply the job again".into()
        })
    }
}

/// Returns two phrases for error messages: a description of the secret, and the command that sets it.
fn describe(name: &str) -> (String, String) {
    match name {
        DEFAULT_WEBHOOK => ("the default webhook".into(), "scheduler webhook set".into()),
        _ => (format!("the secret {name}"), format!("scheduler secrets set {name}")),
    }
}
