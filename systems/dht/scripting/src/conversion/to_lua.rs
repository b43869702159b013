//! Converts the replies of commands into Lua values.

use crate::errors::ErrorReply;
use crate::stack::{Builder, Built, Stack, Step};
use mlua::{Error, Lua, Result};
use smallvec::SmallVec;
use wire::Outcome;
use wire::resp::{Replies, Reply, ReplyLimits, Version};

/// An array with at most this many elements bypasses the general parser, if all of its elements are strings, integers or nulls. The limit
/// bounds the list of the elements, which Lua's memory limit does not cover.
const FLAT_ARRAY_MAX: usize = 1 << 16;

/// Converts a command's reply to a Lua value and pushes it onto the Lua stack. `version` is the RESP version of the reply. An
/// error reply becomes an [`ErrorReply`].
pub(crate) fn push_reply(stack: &Stack<'_>, bytes: &[u8], version: Version) -> Result<Built> {
    // The most frequent replies need no general parser.
    if let Some(step) = take_scalar(&mut &*bytes) {
        return stack.push(step);
    }
    if bytes == b"+OK\r\n" {
        return stack.build(|builder| add_tagged(builder, b"ok", |builder| builder.add(Step::String(b"OK"))));
    }
    let mut rest = bytes;
    if let Some((b'*', count @ 0..)) = take_header(&mut rest)
        && count as usize <= FLAT_ARRAY_MAX
    {
        let mut elements = SmallVec::<Step<'_>, 32>::with_capacity(count as usize);
        elements.extend((0..count).map_while(|_| take_scalar(&mut rest)));
        if elements.len() == count as usize {
            return stack.push(Step::Array(&elements));
        }
    }
    push_any_reply(stack, bytes, version)
}

/// Removes a line with a type byte and an integer from the front of `rest`.
#[inline]
fn take_header(rest: &mut &[u8]) -> Option<(u8, i64)> {
    if let [kind, digit @ b'0'..=b'9', b'\r', _, ref after @ ..] = **rest {
        *rest = after;
        return Some((kind, i64::from(digit - b'0')));
    }
    let kind = *rest.split_off_first()?;
    let length = rest.iter().position(|byte| *byte == b'\r')?;
    Some((kind, wire::resp::integer(&rest.split_off(..length + 2)?[..length])?))
}

/// Removes an integer, a bulk string or RESP2's null from the front of `rest`. Returns `None` for any other type.
#[inline]
fn take_scalar<'a>(rest: &mut &'a [u8]) -> Option<Step<'a>> {
    match take_header(rest)? {
        (b':', number) => Some(Step::Number(number as f64)),
        (b'$', -1) => Some(Step::Boolean(false)),
        (b'$', length @ 0..) => {
            rest.split_off(..length as usize + 2)?.strip_suffix(b"\r\n").map(Step::String)
        }
        _ => None,
    }
}

#[inline(never)]
fn push_any_reply(stack: &Stack<'_>, bytes: &[u8], version: Version) -> Result<Built> {
    let length = bytes.len();
    let limits = ReplyLimits {
        line_max: length,
        bulk_max: length,
        elements_max: length,
        reply_max: length,
        ..ReplyLimits::default()
    };
    match Replies::new(limits).next(bytes) {
        Outcome::Done { value: Reply::Error(text), .. } => Err(ErrorReply::from_command(text).into()),
        Outcome::Done { value, .. } => stack.build(|builder| add(stack.lua, builder, value, version)),
        Outcome::Partial { .. } | Outcome::Fault(_) => {
            Err(Error::runtime("the command has an invalid reply"))
        }
    }
}

/// Adds a reply, or an element nested in a reply. The parser has already limited the nesting depth.
fn add<'a>(lua: &Lua, builder: &mut Builder<'_, 'a>, reply: Reply<'a>, version: Version) -> Result<()> {
    match reply {
        Reply::Bulk(bytes) => builder.add(Step::String(bytes)),
        Reply::Integer(number) => builder.add(Step::Number(number as f64)),
        Reply::Boolean(value) => builder.add(Step::Boolean(value)),
        Reply::Null if version == Version::Two => builder.add(Step::Boolean(false)),
        Reply::Null => builder.add(Step::Nil),
        Reply::Error(text) => builder.add_value(ErrorReply::from_command(text).to_table(lua)?),
        Reply::Simple(text) => add_tagged(builder, b"ok", |builder| builder.add(Step::String(text))),
        Reply::Double(number) => add_tagged(builder, b"double", |builder| builder.add(Step::Number(number))),
        Reply::BigNumber(digits) => {
            add_tagged(builder, b"big_number", |builder| builder.add(Step::String(digits)))
        }
        Reply::Verbatim { format, text } => add_tagged(builder, b"verbatim_string", |builder| {
            add_tagged(builder, b"string", |builder| builder.add(Step::String(text)))?;
            [Step::String(b"format"), Step::String(format), Step::SetEntry]
                .into_iter()
                .try_for_each(|step| builder.add(step))
        }),
        Reply::Array(list) | Reply::Push(list) => {
            builder.add(Step::Table(list.len(), 0))?;
            list.iter().zip(1..).try_for_each(|(element, index)| {
                add(lua, builder, element, version)?;
                builder.add(Step::SetElement(index))
            })
        }
        Reply::Set(list) => add_tagged(builder, b"set", |builder| {
            builder.add(Step::Table(0, 0))?;
            list.iter().try_for_each(|member| {
                add(lua, builder, member, version)?;
                builder.add(Step::Boolean(true))?;
                builder.add(Step::SetEntry)
            })
        }),
        Reply::Map(list) => add_tagged(builder, b"map", |builder| {
            builder.add(Step::Table(0, 0))?;
            list.iter().enumerate().try_for_each(|(index, element)| {
                add(lua, builder, element, version)?;
                if index % 2 == 1 { builder.add(Step::SetEntry) } else { Ok(()) }
            })
        }),
    }
}

/// Adds the table `{tag=value}`.
fn add_tagged<'s, 'a>(
    builder: &mut Builder<'s, 'a>,
    tag: &'static [u8],
    add_value: impl FnOnce(&mut Builder<'s, 'a>) -> Result<()>,
) -> Result<()> {
    builder.add(Step::Table(0, 1))?;
    builder.add(Step::String(tag))?;
    add_value(builder)?;
    builder.add(Step::SetEntry)
}
