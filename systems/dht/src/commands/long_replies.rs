//! Replies that list the elements of one stored collection, and so can have any length.
//!
//! Such a command has a *step*: a closure that writes the next elements and remembers its position. The command calls it once, which is
//! enough for all but very long replies, and otherwise passes it to [`continue_later`]. Hashes and sets have no
//! position at which a reader could resume, so they decide by their size, and the step drains the copy.

use crate::keyspace::{Key, Keyspace};
use crate::protocol::continuation::{Output, Portable};
use crate::protocol::reply::Reply;
use crate::values::{Collection, ValueRef, downcast_mut};
use state::table::Object;

/// Lets `step` write the `left` remaining elements of a reply later, from a copy of the key's current value.
/// `step` returns whether the reply is complete.
///
/// The value must be an object. A packed value always fits into the first step.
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
