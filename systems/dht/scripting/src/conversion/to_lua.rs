//! Converts the replies of commands into Lua values.

use crate::errors::ErrorReply;
use crate::stack::{Builder, Built, Stack, Step};
use mlua::{Error, Lua, Result};
use wire::Outcome;
use wire::resp::{Replies, Reply, ReplyLimits, Version};

/// Pushes the reply to a command that was executed with `version`. An error reply becomes an [`ErrorReply`].
pub(crate) fn push_reply(stack: &Stack<'_>, bytes: &[u8], version: Version) -> Result<Built> {
    // Integers are the most frequent replies, and need no general parser.
    if let [b':', digits @ .., b'\r', b'\n'] = bytes
        && let Some(number) = wire::resp::integer(digits)
    {
        return stack.build(|builder| builder.add(Step::Number(number as f64)));
    }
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
