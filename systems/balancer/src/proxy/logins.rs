//! Basic authentication. A password hash is slow on purpose, so hashes are computed on the thread pool, and only a few at a time.
//!
//! Credentials that were right once skip that queue, so guessing cannot lock out a user who has logged in.

use super::client::Client;
use super::plan::{Job, Jobs, Login, LoginCheck, Product, RequestKey};
use crate::message::Context;
use crate::routes::USER_HEADER;
use crate::routes::passwords::{self, Credentials};
use crate::rules::HeadEditor;
use machine::Instant;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

/// For this long, right credentials are accepted without reading the file again.
pub(super) const TRUST_PERIOD: Duration = Duration::from_secs(1);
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

/// The state of a request's login.
#[derive(Debug)]
pub(super) enum LoginOutcome {
    /// The password of this user is right.
    Accepted(Box<str>),
    Refused,
    /// The request waits for the thread pool.
    Pending,
    /// Too many requests are waiting already.
    Overloaded,
    /// The password file is unusable.
    Failed(io::Error),
}

impl PasswordChecks {
    pub(super) fn check(
        &mut self,
        key: RequestKey,
        login: Login,
        jobs: &mut Jobs,
        cx: &mut impl Context,
    ) -> LoginOutcome {
        let Some(Credentials { user, password }) = &login.credentials else { return LoginOutcome::Refused };
        let parts = [login.file.as_os_str().as_encoded_bytes(), user.as_bytes(), password];
        let digest = Sha256::digest(parts.join(&0)).into();
        let known = self.known.get(&digest);
        if known.is_some_and(|(_, seen_at)| cx.now().since(*seen_at) < TRUST_PERIOD) {
            return LoginOutcome::Accepted(user.clone());
        }
        if known.is_some() || self.hashing < HASHING_MAX {
            let known_hash = known.map(|(hash, _)| hash.clone());
            let check = LoginCheck { user: user.clone(), digest, is_hashing: known_hash.is_none() };
            self.hashing += usize::from(check.is_hashing);
            let verify = move || {
                let credentials = login.credentials.expect("a checked login has credentials");
                let hash = passwords::verify(&login.file, &credentials, known_hash.as_deref());
                Ok(hash?.map_or(Product::Nothing, Product::Hash))
            };
            jobs.run(Job::Login(key, check), verify, cx);
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((key, login));
        } else {
            return LoginOutcome::Overloaded;
        }
        LoginOutcome::Pending
    }

    /// Takes the result of a check from the thread pool.
    pub(super) fn finish(
        &mut self,
        check: LoginCheck,
        result: io::Result<Product>,
        now: Instant,
    ) -> LoginOutcome {
        self.hashing -= usize::from(check.is_hashing);
        self.known.remove(&check.digest);
        match result {
            Ok(Product::Hash(hash)) => {
                if self.known.len() >= KNOWN_MAX {
                    self.known.pop_first();
                }
                self.known.insert(check.digest, (hash, now));
                LoginOutcome::Accepted(check.user)
            }
            Ok(_) => LoginOutcome::Refused,
            Err(error) => LoginOutcome::Failed(error),
        }
    }

    /// Returns a waiting request whose turn has come.
    pub(super) fn next_waiting(&mut self) -> Option<(RequestKey, Login)> {
        if self.hashing < HASHING_MAX { self.waiting.pop_front() } else { None }
    }
}

/// Names the user to the replica and in the access log.
pub(super) fn set_user(client: &mut Client, user: &str) {
    HeadEditor::new(&mut client.buffer).set(USER_HEADER, user);
    if let Some(entry) = &mut client.log {
        entry.user = Some(user.into());
    }
    if let Some(script) = client.plan.as_mut().and_then(|plan| plan.script.as_mut()) {
        script.set("REMOTE_USER", user);
    }
}
