//! Converts the arguments of a script and the replies of commands into Lua values.

use crate::errors::ErrorReply;
use mlua::{Either, Error, IntoLua, Lua, LuaString, Result, Table, Value};
use wire::Outcome;
use wire::resp::{Many, Replies, Reply, ReplyLimits, Version};

/// The maximum length, in bytes, of a string that [`short_text`] checks for valid UTF-8. For longer strings, the check does not pay off.
const SHORT_TEXT_MAX: usize = 256;

/// Returns the table `KEYS` or `ARGV`.
pub(crate) fn strings(lua: &Lua, words: &[&[u8]]) -> Result<Table> {
    lua.create_sequence_from(words.iter().map(|word| match short_text(word) {
        Some(text) => Either::Left(text),
        None => Either::Right(LuaString::wrap(word)),
    }))
}

/// Converts the reply to a command that was executed with `version`. An error reply becomes an [`ErrorReply`].
pub(crate) fn reply(lua: &Lua, bytes: &[u8], version: Version) -> Result<Value> {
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
        Outcome::Done { value, .. } => Element(value, version).into_lua(lua),
        Outcome::Partial { .. } | Outcome::Fault(_) => {
            Err(Error::runtime("the command has an invalid reply"))
        }
    }
}

/// A reply, or an element nested in a reply. The parser has already limited the nesting depth.
struct Element<'a>(Reply<'a>, Version);

impl IntoLua for Element<'_> {
    fn into_lua(self, lua: &Lua) -> Result<Value> {
        let Self(reply, version) = self;
        let table = match reply {
            Reply::Bulk(bytes) => return lua.create_string(bytes).map(Value::String),
            Reply::Integer(number) => return Ok(Value::Integer(number)),
            Reply::Boolean(value) => return Ok(Value::Boolean(value)),
            Reply::Null if version == Version::Two => return Ok(Value::Boolean(false)),
            Reply::Null => return Ok(Value::Nil),
            Reply::Error(text) => ErrorReply::from_command(text).to_table(lua),
            Reply::Simple(text) => match short_text(text) {
                Some(text) => tagged(lua, "ok", text),
                None => tagged(lua, "ok", LuaString::wrap(text)),
            },
            Reply::Double(number) => tagged(lua, "double", number),
            Reply::BigNumber(digits) => tagged(lua, "big_number", LuaString::wrap(digits)),
            Reply::Verbatim { format, text } => {
                let fields = [("string", LuaString::wrap(text)), ("format", LuaString::wrap(format))];
                tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
            }
            Reply::Array(list) | Reply::Push(list) => lua.create_sequence_from(elements(list, version)),
            Reply::Set(list) => tagged(
                lua,
                "set",
                lua.create_table_from(elements(list, version).map(|member| (member, true)))?,
            ),
            Reply::Map(list) => {
                let mut elements = elements(list, version);
                let pairs = std::iter::from_fn(|| elements.next().zip(elements.next()));
                tagged(lua, "map", lua.create_table_from(pairs)?)
            }
        };
        table.map(Value::Table)
    }
}

/// Returns the elements of a list. The iterator knows its length, so that a table can be allocated at once.
fn elements(list: Many<'_>, version: Version) -> impl Iterator<Item = Either<&str, Element<'_>>> {
    let mut replies = list.iter();
    (0..list.len()).map(move |_| match replies.next().unwrap_or(Reply::Null) {
        Reply::Bulk(bytes) if let Some(text) = short_text(bytes) => Either::Left(text),
        other => Either::Right(Element(other, version)),
    })
}

fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> Result<Table> {
    lua.create_table_from([(tag, value)])
}

/// Returns `bytes` as a `&str` if they are short and valid UTF-8. mlua pushes a `&str` directly onto the Lua stack, whereas it creates a
/// counted reference for any other byte string.
fn short_text(bytes: &[u8]) -> Option<&str> {
    if bytes.len() <= SHORT_TEXT_MAX { std::str::from_utf8(bytes).ok() } else { None }
}
