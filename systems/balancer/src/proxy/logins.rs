//! Basic authentication. A password hash is slow on purpose, so hashes are computed on the thread pool, and only a few at a time.
//!
//! Credentials that were right once skip that queue, so guessing cannot lock out a user who has logged in.

use super::Proxy;
use super::plan::{Job, Login, LoginCheck, Product, RequestKey};
use crate::message::Context;
use crate::routes::USER_HEADER;
use crate::routes::passwords::{self, Credentials};
use crate::rules::HeadEditor;
use machine::{ConnId, Instant};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

/// For this long, right credentials are accepted without reading the file again.
const TRUST_PERIOD: Duration = Duration::from_secs(1);
/// The limits of one core on hashes in progress, on requests that wait for their turn, and on remembered credentials.
const HASHING_MAX: usize = 2;
const WAITING_MAX: usize = 512;
const KNOWN_MAX: usize = 4096;

/// One core's state of basic authentication.
#[derive(Debug, Default)]
pub(super) struct PasswordChecks {
    /// For the digest of a file's path and right credentials, the hash in the file and the time at which it was last seen there.
    known: BTreeMap<[u8; 32], (Box<str>, Instant)>,
    waiting: VecDeque<(RequestKey, Login)>,
    hashing: usize,
}

impl Proxy {
    pub(super) fn check_login(&mut self, key: RequestKey, login: Login, cx: &mut impl Context) {
        let Some(Credentials { user, password }) = &login.credentials else {
            return self.ask_for_login(key.conn, cx);
        };
        let parts = [login.file.as_os_str().as_encoded_bytes(), user.as_bytes(), password];
        let digest = Sha256::digest(parts.join(&0)).into();
        let checks = &mut self.password_checks;
        let known = checks.known.get(&digest);
        if known.is_some_and(|(_, seen_at)| cx.now().since(*seen_at) < TRUST_PERIOD) {
            return self.accept_login(key.conn, user, cx);
        }
        if known.is_some() || checks.hashing < HASHING_MAX {
            let known_hash = known.map(|(hash, _)| hash.clone());
            let check = LoginCheck { user: user.clone(), digest, is_hashing: known_hash.is_none() };
            checks.hashing += usize::from(check.is_hashing);
            let verify = move || {
                let credentials = login.credentials.expect("a checked login has credentials");
                let hash = passwords::verify(&login.file, &credentials, known_hash.as_deref());
                Ok(hash.map_err(io::Error::other)?.map_or(Product::Nothing, Product::Hash))
            };
            self.jobs.run(Job::Login(key, check), verify, cx);
        } else if checks.waiting.len() < WAITING_MAX {
            checks.waiting.push_back((key, login));
        } else {
            return self.send_retry_later(
                key.conn,
                429,
                "Too many logins are being checked",
                TRUST_PERIOD,
                cx,
            );
        }
        self.begin_preparing(key.conn, cx);
    }

    pub(super) fn on_login_checked(
        &mut self,
        key: RequestKey,
        check: LoginCheck,
        result: io::Result<Product>,
        cx: &mut impl Context,
    ) {
        let checks = &mut self.password_checks;
        checks.hashing -= usize::from(check.is_hashing);
        checks.known.remove(&check.digest);
        if let Ok(Product::Hash(hash)) = &result {
            if checks.known.len() >= KNOWN_MAX {
                checks.known.pop_first();
            }
            checks.known.insert(check.digest, (hash.clone(), cx.now()));
        }
        match result {
            _ if self.client_of(key).is_none() => {}
            Ok(Product::Hash(_)) => self.accept_login(key.conn, &check.user, cx),
            Ok(_) => self.ask_for_login(key.conn, cx),
            Err(error) => self.send_private_error(key.conn, 500, &error.to_string(), cx),
        }
        while self.password_checks.hashing < HASHING_MAX
            && let Some((key, login)) = self.password_checks.waiting.pop_front()
        {
            if self.client_of(key).is_some() {
                self.check_login(key, login, cx);
            }
        }
    }

    fn accept_login(&mut self, conn: ConnId, user: &str, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        HeadEditor::new(&mut client.buffer).set(USER_HEADER, user);
        if let Some(entry) = &mut client.log {
            entry.user = Some(user.into());
        }
        if let Some(script) = client.plan.as_mut().and_then(|plan| plan.script.as_mut()) {
            script.set("REMOTE_USER", user);
        }
        self.proceed(conn, cx);
    }

    fn ask_for_login(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        let challenge = format!("Basic realm=\"{}\", charset=\"UTF-8\"", self.apps[client.app].name);
        let response = self.error_response(conn, 401, "A name and a password are required");
        self.send_own(conn, response.with_header("WWW-Authenticate", &challenge), cx);
    }
}
