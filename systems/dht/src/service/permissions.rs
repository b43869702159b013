//! Authenticates clients, enforces the rules of their users, and records denials.
//!
//! A request is checked on the client's core when it is read. EXEC checks queued commands again, and blocked commands are checked again
//! when the rules of their user change. The commands of a script are checked where the script runs.

use super::node::Node;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::execution::outbox::{AclEvent, Outbox};
use crate::failed_logins::LoginSource;
use crate::message::DhtContext;
use crate::stats::Stats;
use dht_data::acl::denial::{Denial, Reason};
use dht_data::acl::log::{AclLog, AclLogEntry};
use dht_data::acl::user::{DEFAULT, PasswordHash};
use dht_data::commands::row::Command;
use dht_data::commands::server_command::Credentials;
use dht_data::commands::{permissions, request};
use dht_data::protocol::errors::{Error, Result, WRONGPASS};
use machine::{ConnId, CoreId};

/// The core that keeps the ACL LOG.
const LOG_CORE: CoreId = CoreId(0);

const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
    configuration is correct?";

#[derive(Debug, Default)]
pub(super) struct PermissionState {
    /// This is empty on all cores but `LOG_CORE`.
    log: AclLog,
    failed_logins: web::FailedLogins<LoginSource>,
}

impl PermissionState {
    pub(super) fn log(&mut self) -> &mut AclLog {
        &mut self.log
    }
}

/// The state of access control, together with the clients that it checks and the places where it reports denials.
pub(super) struct Permissions<'a> {
    pub(super) state: &'a mut PermissionState,
    pub(super) clients: &'a mut Clients,
    pub(super) outbox: &'a mut Outbox,
    pub(super) stats: &'a mut Stats,
    pub(super) node: &'a Node,
}

impl Permissions<'_> {
    /// Logs a session in. After a failure, the session keeps its user. `command` is the command name that the ACL LOG shows for a failure.
    pub(super) fn authenticate(
        &mut self,
        session: &mut Session,
        credentials: Credentials<'_>,
        command: &str,
        cx: &impl DhtContext,
    ) -> Result {
        let users = &self.clients.users;
        if credentials.user.is_none() && users.default_user().accepts_any_password {
            return Err(NO_PASSWORD.into());
        }
        let name = credentials.user.unwrap_or(DEFAULT.as_bytes());
        let source = LoginSource::new(&session.info.address, name);
        if let Some(left) =
            self.state.failed_logins.lockout(source, self.node.config.settings.logins.failures_max, cx.now())
        {
            self.stats.counters.limited_logins += 1;
            let seconds = left.as_millis().div_ceil(1000);
            return Err(format!(
                "ERR too many failed logins as this user from this address: try again in {seconds} s"
            )
            .into());
        }
        let password = PasswordHash::of(credentials.secret);
        if let Some(user) = users.authenticate(name, password) {
            let was_anonymous = session.must_authenticate();
            session.log_in(user.clone(), password);
            // A Sentinel client can subscribe without permission before it logs in. If it kept a forbidden subscription after the login, it
            // would receive all matching messages.
            session.is_closing |= was_anonymous && session.has_forbidden_subscription();
            return Ok(());
        }
        self.state.failed_logins.record_guess(source, password.0, cx.now());
        for core in self.node.shard.other_cores() {
            self.outbox.send_acl_event(core, AclEvent::FailedLogin(source, password));
        }
        self.deny(session, Denial::new(Reason::Auth, command.as_bytes(), name), cx);
        Err(WRONGPASS.into())
    }

    /// Fails if the session's user is not allowed to send this request. `command` is the request's resolved row in the command table.
    #[inline]
    pub(super) fn check(
        &mut self,
        session: &Session,
        command: &Command,
        words: &[&[u8]],
        cx: &impl DhtContext,
    ) -> Result {
        let Some(user) = session.restricted_user() else { return Ok(()) };
        permissions::check(user, command, words).map_err(|denial| self.deny(session, denial, cx))?;
        permissions::check_sort_patterns(user, command, words)
    }

    /// Checks the commands of a transaction again, because the rules may have changed since they were queued.
    pub(super) fn check_queued(&mut self, session: &Session, cx: &impl DhtContext) -> Result {
        let mut result = Ok(());
        let multi = session.exec.multi.as_ref().filter(|multi| !multi.has_failed);
        if let (Some(multi), Some(_)) = (multi, session.restricted_user()) {
            request::for_each(&multi.queued.requests, |queued| {
                if result.is_ok() {
                    result = self.check(session, queued.command, queued.words, cx);
                }
            });
        }
        result
    }

    /// Fails a client's blocked command if the client's user is no longer allowed to run it.
    pub(super) fn check_blocked(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let Some(session) = self.clients.get(conn) else { return };
        let (Some(user), Some(waiter)) = (session.restricted_user(), session.waiter()) else { return };
        let mut result = Ok(());
        request::for_each(&waiter.request, |blocked| {
            result = permissions::check(user, blocked.command, blocked.words)
        });
        let Err(denial) = result else { return };
        let client = session.describe(cx.now(), self.node.shard.core.0);
        let command = session.last_command;
        let error = denial.error("NOPERM");
        if self.clients.interrupt_wait(conn, Some(error.clone()), cx) {
            self.stats.refused(command, &error);
            self.record_denial(denial, "toplevel", &client, cx);
        }
    }

    pub(super) fn on_event(&mut self, event: AclEvent, cx: &impl DhtContext) {
        match event {
            AclEvent::FailedLogin(source, password) => {
                self.state.failed_logins.record_guess(source, password.0, cx.now())
            }
            AclEvent::Log(entry) => {
                self.state.log.add(entry, self.node.config.settings.logins.log_max as usize)
            }
            AclEvent::DeniedInScript(conn, denial) => {
                let client =
                    self.clients.get(conn).map(|session| session.describe(cx.now(), self.node.shard.core.0));
                self.record_denial(denial, "lua", &client.unwrap_or_default(), cx);
            }
        }
    }

    /// Records the denial of the current request, and returns its error.
    #[cold]
    fn deny(&mut self, session: &Session, denial: Denial, cx: &impl DhtContext) -> Error {
        let error = denial.error("NOPERM");
        let context = if session.exec.multi.is_some() { "multi" } else { "toplevel" };
        self.record_denial(denial, context, &session.describe(cx.now(), self.node.shard.core.0), cx);
        error
    }

    fn record_denial(&mut self, denial: Denial, context: &str, client: &str, cx: &impl DhtContext) {
        self.stats.counters.denied[denial.reason as usize] += 1;
        let entry = AclLogEntry::new(denial, context, client, cx.wall_time().millis());
        if self.node.shard.core == LOG_CORE {
            self.state.log.add(entry, self.node.config.settings.logins.log_max as usize);
        } else {
            self.outbox.send_acl_event(LOG_CORE, AclEvent::Log(entry));
        }
    }
}
