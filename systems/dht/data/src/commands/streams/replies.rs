//! The replies and errors that several stream commands share.

use crate::commands::args::Args;
use crate::protocol::errors::{Error, shown, shown_up_to};
use crate::values::stream::{Entry, Id};
use core::fmt::NumBuffer;
use wire::resp::Writer;

/// Writes an ID as `ms-seq`.
#[inline]
pub(super) fn write_id(id: Id, into: &mut Writer<'_>) {
    let [ms, seq] = &mut [NumBuffer::new(), NumBuffer::new()];
    let (ms, seq) = (id.ms.format_into(ms).as_bytes(), id.seq.format_into(seq).as_bytes());
    let length = ms.len() + 1 + seq.len();
    let mut text = [b'-'; 41];
    text[..ms.len()].copy_from_slice(ms);
    text[ms.len() + 1..length].copy_from_slice(seq);
    into.bulk(&text[..length]);
}

#[inline]
pub(super) fn write_entry(entry: Entry<'_>, into: &mut Writer<'_>) {
    into.array(2);
    write_id_and_fields(entry, into);
}

#[inline]
pub(super) fn write_id_and_fields(entry: Entry<'_>, into: &mut Writer<'_>) {
    write_id(entry.id, into);
    let fields = entry.fields();
    into.array(2 * fields.len());
    let mut digits = NumBuffer::new();
    for [name, value] in fields {
        into.bulk(name.as_bytes(&mut digits));
        into.bulk(value.as_bytes(&mut digits));
    }
}

/// Writes an array. The items are counted in a first pass, because RESP puts the length before them.
#[inline]
pub(super) fn write_array<T>(
    items: impl Iterator<Item = T> + Clone,
    into: &mut Writer<'_>,
    write: impl Fn(T, &mut Writer<'_>),
) {
    into.array(items.clone().count());
    items.for_each(|item| write(item, into));
}

/// Quotes an argument for an error message. The argument is not truncated.
pub(super) fn quoted(word: &[u8]) -> String {
    format!("'{}'", shown_up_to(usize::MAX, word))
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> Error {
    format!("NOGROUP No such key {} or consumer group {}{suffix}", quoted(key), quoted(group)).into()
}

/// Returns the error for a subcommand whose key (word 1) exists but whose group (word 2) does not.
pub(super) fn no_group(args: &Args<'_>) -> Error {
    format!("NOGROUP No such consumer group {} for key name {}", quoted(args.at(2)), quoted(args.at(1)))
        .into()
}

pub(super) fn subcommand_syntax(args: &Args<'_>, container: &str) -> Error {
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try {container} HELP.",
        shown(args.at(0))
    )
    .into()
}
