//! Executes blocking commands, and serves their [waiters](dht_data::keyspace::waiters).
//!
//! A waiter is a blocked command. When another command makes the awaited key ready, for example by pushing an element, the waiters are
//! served right after that command, before any other command can see the key. The exception is a waiter that needs a key of another core,
//! such as the destination of BLMOVE. A transaction then fetches that key, and the later waiters in the queue keep waiting so that they do
//! not overtake the first one.

use crate::execution::ownership::check_served;
use crate::execution::tracked_requests::execute_tracked;
use crate::stats::Stats;
use dht_data::acl::user::User;
use dht_data::commands::attempt::{Attempt, Blocked};
use dht_data::commands::permissions;
use dht_data::commands::request::Request;
use dht_data::commands::row::Handler;
use dht_data::config::Limits;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::buffer::Buffer;
use dht_data::protocol::errors::Result;
use dht_data::protocol::reply::Reply;
use machine::CoreId;
use smallvec::SmallVec;
use std::sync::Arc;

/// The result of the first attempt of a blocking command.
#[derive(Debug)]
pub(crate) enum FirstAttempt {
    Replied { must_wait: bool },
    Blocked(Arc<Waiter>),
}

/// Executes a blocking command for the first time. If the command blocks, returns its new waiter.
pub(super) fn attempt_first(
    request: &Request<'_>,
    admission: Result,
    (home, user, token): (CoreId, &Arc<User>, Option<&WaitToken>),
    mut keyspace: Keyspace<'_>,
    limits: &Limits,
    stats: &mut Stats,
    into: &mut Buffer,
) -> Option<Arc<Waiter>> {
    let mut blocked = None;
    let result = Reply::write(into, request.reply_to.format, |reply| {
        admission?;
        check_served(request, &keyspace)?;
        attempt(request, limits, &mut keyspace, reply, Attempt::First(&mut blocked))
    });
    result.err().inspect(|error| stats.failed(request.command, error));
    let Blocked { condition, last_words } = blocked?;
    let kept = &request.words[..request.words.len() - last_words.len()];
    let words: SmallVec<&[u8], 8> =
        kept.iter().copied().chain(last_words.iter().map(Vec::as_slice)).collect();
    let mut encoded = Buffer::default();
    encoded.bytes.reserve_exact(64 + request.bytes());
    Request { words: &words, blob: None, ..*request }.encode(&mut encoded);
    let token = token.cloned().unwrap_or_default();
    let waiter = Arc::new(Waiter {
        user: user.clone(),
        request: encoded,
        database: request.database,
        home,
        condition,
        token,
    });
    for name in &words[waiter.condition.keys.clone()] {
        keyspace.add_waiter(keyspace.key(name), waiter.clone());
    }
    Some(waiter)
}

/// The user's ACL rules may have changed since the command blocked. The client's core cancels a blocked command that the new rules
/// forbid, but that core may not have received the rules yet. The permission is therefore checked here too.
pub(super) fn is_permitted(waiter: &Waiter, request: &Request<'_>, stores: &Stores) -> bool {
    let user = stores[0].users.table.get(&*waiter.user.name).filter(|user| user.id == waiter.user.id);
    user.is_some_and(|user| {
        Arc::ptr_eq(user, &waiter.user) || permissions::check(user, request.command, request.words).is_ok()
    })
}

pub(super) fn attempt(
    request: &Request<'_>,
    limits: &Limits,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    mut attempt: Attempt<'_>,
) -> Result {
    let Handler::Blocking(execute) = request.command.handler else {
        unreachable!("only blocking commands wait")
    };
    keyspace.database = request.database;
    keyspace.client = request.reply_to.conn.to_bits();
    // With CLIENT TRACKING, a woken XREAD may register keys here that belong to other cores. That is harmless, because the cores that own
    // those keys have tracked them since the first attempt.
    execute_tracked(request, keyspace, |keyspace| {
        execute(&request.args(limits, None), keyspace, reply, &mut attempt)
    })
}
