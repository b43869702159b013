//! The logic that all blocking commands share.
//!
//! A blocking command is an ordinary function that is called again whenever one of its keys is ready. Each call is an [`Attempt`]. If the
//! function can produce a result, it [claims](Attempt::claim) the wait, so that no other core can answer the same command, and then
//! replies. Otherwise it calls [`Attempt::block`].

use crate::commands::args::Args;
use crate::keyspace::waiters::{Condition, WaitToken};
use crate::keyspace::{Key, Keyspace};
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use crate::values::Type;

/// One execution of a blocking command.
pub enum Attempt<'a> {
    /// The command must not wait, because it is part of a transaction or a script.
    Immediate,
    /// The first execution. If the command must wait, it stores the reason here.
    First(&'a mut Option<Blocked>),
    /// One of the keys of a waiting command is ready.
    Wake {
        token: &'a WaitToken,
        /// Whether a key can be used on this core now.
        is_usable: &'a dyn Fn(&[u8]) -> bool,
        /// Set to true when this attempt has claimed the wait, so that no other core can end it.
        is_claimed: &'a mut bool,
    },
}

#[derive(Debug)]
pub struct Blocked {
    pub condition: Condition,
    /// In later attempts, these words replace the last words of the request. XREAD uses them to replace `$` with the stream's last ID at
    /// the time when the command blocked.
    pub last_words: Vec<Vec<u8>>,
}

impl Attempt<'_> {
    /// Whether the command may access this key. A key on another core is skipped, because that core makes an attempt of its own when the
    /// key is ready.
    pub(super) fn may_use(&self, key: &[u8]) -> bool {
        match self {
            Self::Immediate | Self::First(_) => true,
            Self::Wake { is_usable, .. } => is_usable(key),
        }
    }

    /// Must be called before the command consumes anything or replies. If it returns false, the wait has ended elsewhere, and the command
    /// must not change anything.
    pub(super) fn claim(&mut self) -> bool {
        match self {
            Self::Immediate | Self::First(_) => true,
            Self::Wake { token, is_claimed, .. } => {
                **is_claimed = token.take();
                **is_claimed
            }
        }
    }

    /// Makes the client wait. If the command is not allowed to wait, the reply is null, as after a timeout.
    pub(super) fn block(&mut self, condition: Condition, last_words: Vec<Vec<u8>>, reply: &mut Reply<'_>) {
        match self {
            Self::Immediate if condition.destination.is_some() => reply.null(),
            Self::Immediate => reply.resp().null_array(),
            Self::First(blocked) => **blocked = Some(Blocked { condition, last_words }),
            Self::Wake { .. } => {}
        }
    }

    /// Returns the first key of `condition` that has elements, and claims the wait. If no key has elements, the command blocks and `None`
    /// is returned. `None` is also returned if the wait has already ended elsewhere.
    pub(super) fn source<'r>(
        &mut self,
        condition: Condition,
        args: &Args<'r>,
        keyspace: &mut Keyspace<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<Option<Key<'r>>> {
        for name in &args.words[condition.keys.clone()] {
            if !self.may_use(name) {
                continue;
            }
            let key = keyspace.key(name);
            match keyspace.peek(key).map(|entry| Type::of(&entry)) {
                None => {}
                found if found != condition.wanted => return Err(Error::WRONG_TYPE),
                Some(Type::List) if matches!(self, Self::First(_)) && keyspace.is_list_reserved(key) => {}
                Some(_) => return Ok(self.claim().then_some(key)),
            }
        }
        self.block(condition, Vec::new(), reply);
        Ok(None)
    }
}
