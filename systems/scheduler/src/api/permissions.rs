//! Checks what a request may put into a job or a schedule.

use crate::job::JobOptions;
use crate::job::secrets::Webhook;
use crate::node::Node;
use crate::schedule::ScheduleSpec;
use crate::state_machine::Reply;
use std::collections::BTreeSet;
use wire::http::RequestHead;

#[derive(Clone, Debug)]
pub(crate) struct Permissions {
    /// The only secrets that the request's token may use, or `None` if the token is not limited.
    secrets: Option<BTreeSet<String>>,
    /// Why the features of this release cannot be used yet.
    outdated: Option<Reply>,
    /// Why the option `like_cron` cannot be used yet.
    without_cron: Option<Reply>,
}

impl Permissions {
    pub(super) fn of(head: &RequestHead<'_>, node: &Node) -> Self {
        let named = node.config.api.named_tokens.iter();
        let mut names = named.filter(|(_, tokens)| tokens.allow(head.fields.get("authorization")));
        let secrets = names.find_map(|(name, _)| {
            let members = node.members.iter();
            let mut others = members.filter_map(|member| {
                node.store().topics.workers.details(member.node.0).filter(|_| member.node != node.me.node)
            });
            node.config
                .api
                .token_secrets
                .get(name)
                .or_else(|| others.find_map(|other| other.token_secrets.get(name)))
        });
        let without_cron = node.require_level(2, "like-cron").err();
        Self { secrets: secrets.cloned(), without_cron, outdated: node.require_level(1, "this option").err() }
    }

    pub(super) fn check_unlimited(&self) -> Result<(), Reply> {
        let refusal =
            |_| Err(Reply::error(403, "this request needs a token that is not limited by --token-secret"));
        self.secrets.as_ref().map_or(Ok(()), refusal)
    }

    pub(super) fn check_secret(&self, name: &str) -> Result<(), Reply> {
        match self.secrets.as_ref().is_none_or(|allowed| allowed.contains(name)) {
            true => Ok(()),
            false => {
                Err(Reply::error(403, format!("this token may not use the secret {name} (--token-secret)")))
            }
        }
    }

    pub(super) fn check_job(&self, options: &JobOptions) -> Result<(), Reply> {
        options.secrets.iter().try_for_each(|name| self.check_secret(name))?;
        if let Some(refusal) = self.without_cron.as_ref().filter(|_| options.like_cron.is_some()) {
            return Err(refusal.clone());
        }
        if options.user.is_some() {
            self.check_unlimited()
                .map_err(|_| Reply::error(403, "this token may not set a job's user (--token-secret)"))?;
            self.check_upgraded()?;
        }
        self.check_webhook(options.notify.as_deref())
    }

    pub(super) fn check_schedule(&self, spec: &ScheduleSpec) -> Result<(), Reply> {
        if spec.ping.is_some() || spec.warn_after_s.is_some() || spec.is_reboot() {
            self.check_upgraded()?;
        }
        self.check_webhook(spec.notify.as_deref()).and(self.check_webhook(spec.ping.as_deref()))
    }

    pub(super) fn check_webhook(&self, notify: Option<&str>) -> Result<(), Reply> {
        match notify.map(Webhook::of) {
            Some(Webhook::Secret(name)) => self.check_secret(name),
            Some(Webhook::Mail(_)) => self.check_upgraded(),
            Some(Webhook::None | Webhook::Url(_) | Webhook::Sealed(_)) | None => Ok(()),
        }
    }

    fn check_upgraded(&self) -> Result<(), Reply> {
        self.outdated.clone().map_or(Ok(()), Err)
    }
}
