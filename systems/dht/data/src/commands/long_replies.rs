//! Replies that list the elements of one stored collection, and so can have any length.
//!
//! Such a command has a *step*: a closure that writes the next elements and remembers its position. The command calls the step once, which
//! is enough unless the reply is very long. If elements remain, the command passes the step to [`continue_later`].
//!
//! Hashes and sets work differently, because they have no position at which a reader could resume. Their commands check the size of the
//! collection first. A small collection is written at once. A large collection is copied, and later steps remove the elements from the copy
//! as they write them.

use crate::keyspace::{Key, Keyspace};
use crate::protocol::continuation::{Output, Portable};
use crate::protocol::reply::Reply;
use crate::values::{Collection, ValueRef, downcast_mut};
use state::table::Object;

/// Arranges for `step` to write the rest of a reply later. `left` is the number of remaining elements. They are read from a copy of the
/// key's current value. `step` returns whether the reply is complete.
///
/// Panics unless the value is stored as an `Object`. Only small collections are stored as plain bytes instead, and the first call of `step`
/// writes those completely.
#[cold]
pub(super) fn continue_later<C: Collection>(
    key: Key<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
    left: usize,
    mut step: impl FnMut(&mut C, &mut Output<'_>) -> bool + Clone + Portable,
) {
    let entry = keyspace.peek(key).expect("the key exists");
    let value = entry.object().expect("a long reply comes from an object");
    let step = move |value: &mut dyn Object, output: &mut Output<'_>| step(downcast_mut(value), output);
    reply.continue_with(value.duplicate(), Box::new(step), value.bytes() / ValueRef::of(&entry).len() * left);
}
