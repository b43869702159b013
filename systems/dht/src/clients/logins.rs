//! Tracks the user of each session, and applies changed user definitions to the sessions of this core.

use super::client_limits::{PUBLIC_CLIENT, reject};
use super::{Clients, Port};
use crate::clients::client_info::Login;
use crate::clients::pipe::Origin;
use crate::clients::session::Session;
use dht_data::acl::table::UserTable;
use dht_data::acl::user::{PasswordHash, User};
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::waiters::Waiter;
use machine::{ConnId, Context};
use std::sync::Arc;

impl Session {
    #[inline]
    pub(crate) fn must_authenticate(&self) -> bool {
        self.login == Login::Required
    }

    pub(crate) fn log_in(&mut self, user: Arc<User>, password: PasswordHash) {
        self.set_user(user);
        self.info.password = password;
        self.routing.relay.iter_mut().for_each(|relay| relay.forget_settings());
        self.require_authentication(false);
    }

    /// Resets the session's login state to that of a new connection.
    pub(crate) fn log_out(&mut self, users: &UserTable) {
        self.log_in(users.default_user().clone(), PasswordHash::default());
        self.require_authentication(!users.is_open());
    }

    fn set_user(&mut self, user: Arc<User>) {
        if !self.must_authenticate() {
            self.login = Login::of(&user);
        }
        self.info.user = user;
    }

    /// Returns the session's user, or `None` if that user has full access or the client has not logged in.
    #[inline]
    pub(crate) fn restricted_user(&self) -> Option<&Arc<User>> {
        (self.login == Login::Restricted).then_some(&self.info.user)
    }

    /// Returns the waiter of the client's blocked command.
    pub(crate) fn waiter(&self) -> Option<&Waiter> {
        self.wait.as_ref()?.waiter.as_deref()
    }

    pub(crate) fn has_forbidden_subscription(&self) -> bool {
        let Some(all) = self.subscriptions.as_ref().filter(|_| !self.must_authenticate()) else {
            return false;
        };
        let selectors = || self.info.user.selectors();
        let mut channels = all[TopicKind::Channel].iter().chain(&all[TopicKind::ShardChannel]);
        channels.any(|name| !selectors().any(|selector| selector.allows_channel(name)))
            || all[TopicKind::Pattern]
                .iter()
                .any(|name| !selectors().any(|selector| selector.allows_channel_pattern(name)))
    }
}

impl Clients {
    /// Refuses a new client that has a public address, unless it needs a password. Returns whether the client was refused.
    pub(crate) fn refuse_public(&self, conn: ConnId, port: Port, cx: &mut impl Context) -> bool {
        let is_open = self.users.is_open();
        if is_open {
            reject(conn, port == Port::FramedText, PUBLIC_CLIENT, cx);
        }
        is_open
    }

    /// Gives each session the new rules of its user, and returns the connections whose user was modified or deleted. If a client's user was
    /// deleted, or if the client has lost access to a subscribed channel, the client is closed after its outstanding replies have been
    /// sent.
    ///
    /// `were_outdated` means that the previous user table was stale, so a client may have logged in with a password that had already been
    /// removed. In that case, all clients whose password is no longer valid are closed too.
    pub(crate) fn set_users(
        &mut self,
        users: Arc<UserTable>,
        were_outdated: bool,
        cx: &mut impl Context,
    ) -> Vec<ConnId> {
        self.users = users;
        let changed = self.sessions.conns(|session| {
            let old = &session.info.user;
            self.users.get(&*old.name).is_none_or(|new| !Arc::ptr_eq(old, new))
        });
        changed.iter().for_each(|conn| self.refresh_user(*conn, were_outdated, cx));
        changed
    }

    pub(super) fn refresh_user(&mut self, conn: ConnId, were_outdated: bool, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        let old = &session.info.user;
        let new = self.users.get(&*old.name).filter(|new| new.id == old.id).cloned();
        let must_recheck = were_outdated && !session.must_authenticate();
        let is_revoked = new.as_ref().is_none_or(|new| must_recheck && !new.accepts(session.info.password));
        session.set_user(new.unwrap_or_else(|| old.revoked().into()));
        // If the default user needs no password, clients that have yet to authenticate are logged in as that user. Pipes are excluded:
        // if the leader has rejected a pipe's login, the pipe must not continue as the default user.
        if session.must_authenticate() && session.peer.origin == Origin::Direct && self.users.is_open() {
            session.require_authentication(false);
        }
        // An opaque pipe forwards every request, including AUTH, so only the leader knows the client's current user. If that user is
        // revoked, the leader closes the pipe.
        let is_opaque = session.pipe.as_ref().is_some_and(|pipe| pipe.is_opaque());
        if (is_revoked && !is_opaque) || session.has_forbidden_subscription() {
            session.is_closing = true;
            self.cancel_wait(&mut session);
        }
        self.release(session, cx);
    }
}
