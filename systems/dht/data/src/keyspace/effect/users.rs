//! The encoding of changes to the users. A user is stored as its rules, which contain only the hashes of its passwords.

use super::encoding::{Reader, write};
use crate::acl::selector::RuleContext;
use crate::acl::user::User;
use crate::keyspace::user_store::UserChange;

// These numbers are stored on disk, so they never change.
const RESET: u8 = 1;
const CLEAR: u8 = 2;
const SET: u8 = 3;
const REMOVE: u8 = 4;

/// A stored rule may refer to a command that exists only in another version of the server, so names are not checked.
const STORED: RuleContext = RuleContext { grants_all_channels: false, check_name: |_| Ok(()) };

pub fn encode(changes: &[UserChange]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for change in changes {
        match change {
            UserChange::Reset => bytes.push(RESET),
            UserChange::Clear => bytes.push(CLEAR),
            UserChange::Remove(name) => write(&[REMOVE], &[], &[name.as_bytes()], &mut bytes),
            UserChange::Set(user) => {
                let rules = user.rules();
                write(&[SET], &[user.id, rules.len() as u64], &[user.name.as_bytes()], &mut bytes);
                rules.iter().for_each(|rule| write(&[], &[], &[rule], &mut bytes));
            }
        }
    }
    bytes
}

/// Returns `None` if the bytes are not the result of [`encode`].
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<UserChange>> {
    let mut reader = Reader(bytes);
    let mut changes = Vec::new();
    while let Some(kind) = reader.byte() {
        changes.push(match kind {
            RESET => UserChange::Reset,
            CLEAR => UserChange::Clear,
            REMOVE => UserChange::Remove(str::from_utf8(reader.bytes()?).ok()?.into()),
            SET => {
                let id = reader.number()?;
                let rule_count = reader.number()?;
                let mut user = User::new(str::from_utf8(reader.bytes()?).ok()?, id, STORED);
                (0..rule_count).try_for_each(|_| user.apply(reader.bytes()?, STORED).ok())?;
                UserChange::Set(user.into())
            }
            _ => return None,
        });
    }
    Some(changes)
}
