//! The table of all users.
//!
//! Every change makes a new table, because other cores and ACL SAVE keep reading the old one. The users are therefore stored in chunks,
//! which the two tables share. A change copies one chunk and the list of chunks: a few hundred pointers, even with [`USERS_MAX`] users.

use crate::acl::user::{DEFAULT, PasswordHash, User};
use std::sync::Arc;

/// The maximum number of users. It bounds the size of the replies and records that list all users.
pub(crate) const USERS_MAX: usize = 10_000;

/// A chunk with more users is split. This is about the square root of [`USERS_MAX`], which minimizes the cost of a change.
const CHUNK_MAX: usize = 128;

/// The users by name. The default user always exists.
#[derive(Clone, Debug)]
pub struct UserTable {
    /// The users in the order of their names. No chunk is empty.
    chunks: Vec<Arc<Vec<Arc<User>>>>,
}

impl Default for UserTable {
    /// The only user is the default user, who has full access without a password.
    fn default() -> Self {
        let mut user = User::unrestricted(DEFAULT);
        user.accepts_any_password = true;
        Self { chunks: vec![vec![user.into()].into()] }
    }
}

impl UserTable {
    pub fn get(&self, name: impl AsRef<[u8]>) -> Option<&Arc<User>> {
        let (chunk, position) = self.find(name.as_ref());
        Some(&self.chunks[chunk][position.ok()?])
    }

    pub fn default_user(&self) -> &Arc<User> {
        self.get(DEFAULT).expect("the default user is never removed")
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    pub fn count(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.len()).sum()
    }

    /// Whether the default user is enabled and needs no password. If so, a new connection is logged in as that user automatically.
    pub fn is_open(&self) -> bool {
        self.default_user().accepts(PasswordHash::default())
    }

    pub fn authenticate(&self, name: &[u8], password: PasswordHash) -> Option<&Arc<User>> {
        self.get(name).filter(|user| user.accepts(password))
    }

    pub(crate) fn insert(&mut self, user: Arc<User>) {
        let (chunk, position) = self.find(user.name.as_bytes());
        let users = Arc::make_mut(&mut self.chunks[chunk]);
        match position {
            Ok(index) => users[index] = user,
            Err(index) => users.insert(index, user),
        }
        self.split_if_full(chunk);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let (chunk, Ok(index)) = self.find(name.as_bytes()) else { return };
        if name == DEFAULT {
            return;
        }
        Arc::make_mut(&mut self.chunks[chunk]).remove(index);
        // A small chunk is joined with a neighbour, so that the list of chunks stays short.
        if self.chunks[chunk].len() < CHUNK_MAX / 4 && self.chunks.len() > 1 {
            let first = chunk.saturating_sub(1);
            let second = self.chunks.remove(first + 1);
            Arc::make_mut(&mut self.chunks[first]).extend_from_slice(&second);
            self.split_if_full(first);
        }
    }

    /// Returns the chunk to which a name belongs, and the result of a binary search in that chunk.
    fn find(&self, name: &[u8]) -> (usize, Result<usize, usize>) {
        let chunk = self.chunks[1..].partition_point(|users| users[0].name.as_bytes() <= name);
        (chunk, self.chunks[chunk].binary_search_by(|user| user.name.as_bytes().cmp(name)))
    }

    fn split_if_full(&mut self, chunk: usize) {
        let length = self.chunks[chunk].len();
        if length > CHUNK_MAX {
            let second = Arc::make_mut(&mut self.chunks[chunk]).split_off(length / 2);
            self.chunks.insert(chunk + 1, second.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Returns the names of `count` users, in a scattered order.
    fn names(count: usize) -> impl Iterator<Item = String> {
        (0..count).map(move |number| format!("{:x}", number * 7919 % count))
    }

    #[test]
    fn users_stay_sorted_while_the_table_grows_and_shrinks() {
        let mut table = UserTable::default();
        let mut model = BTreeSet::from([DEFAULT.to_owned()]);
        for (is_added, count) in [(true, 600), (false, 500), (true, 1000), (false, 1000)] {
            for name in names(count) {
                if is_added {
                    table.insert(User::unrestricted(&name).into());
                    model.insert(name.clone());
                } else {
                    table.remove(&name);
                    model.remove(&name);
                }
                assert_eq!((table.get(&name).is_some(), table.count()), (is_added, model.len()));
            }
            table.remove(DEFAULT);
            assert!(table.iter().map(|user| &*user.name).eq(model.iter()));
            assert!(model.iter().all(|name| table.get(name).is_some_and(|user| *user.name == **name)));
        }
    }

    #[test]
    fn a_change_copies_few_users_and_leaves_the_old_table_intact() {
        let mut old = UserTable::default();
        names(USERS_MAX - 1).for_each(|name| old.insert(User::unrestricted(&name).into()));
        let changes: [fn(&mut UserTable); 2] =
            [|table| table.insert(User::unrestricted("new").into()), |table| table.remove("abc")];
        for change in changes {
            let mut new = old.clone();
            change(&mut new);
            let copied = old.iter().filter(|user| Arc::strong_count(user) > 1).count();
            assert!(copied + new.chunks.len() < USERS_MAX / 20, "{copied} users were copied");
            assert!(old.get("new").is_none() && old.get("abc").is_some() && new.count() != old.count());
        }
    }
}
