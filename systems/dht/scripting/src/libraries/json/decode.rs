//! Decodes JSON into Lua values. Tables grow one entry at a time, so that their keys have the same order as in Redis.

use super::settings::{ARRAY_MARKER, Settings};
use super::tokens::{Token, Tokens};
use crate::call::error;
use crate::libraries::limits::{NESTING_MAX, USUAL_DEPTH, charge_bytes, charge_values};
use crate::stack::{Builder, Built, Stack, Step};
use mlua::{Error, Lua, LuaString, Result, Table};
use smallvec::SmallVec;

pub(super) fn decode(stack: &Stack<'_>, settings: Settings, text: &[u8]) -> Result<Built> {
    let lua = stack.lua;
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(error(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    charge_bytes(lua, text.len())?;
    let mut decoder = Decoder {
        lua,
        tokens: Tokens::new(lua, text, settings.decodes_invalid_numbers),
        depth_max: settings.decode_depth_max.min(NESTING_MAX),
        // Scripts can modify the metatable, so each call creates its own.
        array_metatable: settings
            .marks_arrays
            .then(|| lua.create_table_from([(ARRAY_MARKER, true)]))
            .transpose()?,
    };
    stack.build(|builder| decoder.read_document(builder))
}

/// Where the next decoded value is stored in an array or object whose end has not been read yet.
enum Slot {
    Index(usize),
    /// The table is an object. The key of the next value is the last value that was added to the builder.
    Key,
}

struct Decoder<'a> {
    lua: &'a Lua,
    tokens: Tokens<'a>,
    depth_max: usize,
    array_metatable: Option<Table>,
}

impl<'a> Decoder<'a> {
    fn read_document(&mut self, builder: &mut Builder<'_, 'a>) -> Result<()> {
        let mut open = SmallVec::<Slot, USUAL_DEPTH>::new();
        let mut token = self.tokens.read()?;
        'values: loop {
            // A string that contained escapes, or an array with a metatable, is added with `add_value`. That call shifts every unfinished
            // table to another position on the Lua stack, so the cost grows with the nesting depth.
            let moves_tables = matches!(token, Token::Unescaped(_)) || self.array_metatable.is_some();
            charge_values(self.lua, 1 + if moves_tables { open.len() / 4 } else { 0 })?;
            if let Token::ArrayBegin | Token::ObjectBegin = token {
                let is_array = matches!(token, Token::ArrayBegin);
                self.add_table(builder, is_array, open.len() + 1)?;
                token = self.tokens.read()?;
                if !token.closes(is_array) {
                    open.push(if is_array { Slot::Index(1) } else { self.read_key(builder, &mut token)? });
                    continue;
                }
            } else {
                self.add_scalar(builder, &token)?;
            }
            // Store the value in the innermost open table. If that table ends here, store the table in its parent, and so on.
            while let Some(slot) = open.last_mut() {
                builder.add(match slot {
                    Slot::Index(index) => Step::SetElement(*index),
                    Slot::Key => Step::SetEntry,
                })?;
                if let Some(first) = self.read_next_entry(builder, slot)? {
                    token = first;
                    continue 'values;
                }
                open.pop();
            }
            return match self.tokens.read()? {
                Token::End => Ok(()),
                token => Err(self.unexpected("the end", &token)),
            };
        }
    }

    /// Advances `slot` to the next entry, and returns the first token of its value. Returns `None` at the end of the table.
    fn read_next_entry(
        &mut self,
        builder: &mut Builder<'_, 'a>,
        slot: &mut Slot,
    ) -> Result<Option<Token<'a>>> {
        let is_array = matches!(slot, Slot::Index(_));
        let mut token = match self.tokens.read()? {
            Token::Comma => self.tokens.read()?,
            token if token.closes(is_array) => return Ok(None),
            token if is_array => return Err(self.unexpected("comma or array end", &token)),
            token => return Err(self.unexpected("comma or object end", &token)),
        };
        *slot = match slot {
            Slot::Index(index) => Slot::Index(*index + 1),
            Slot::Key => self.read_key(builder, &mut token)?,
        };
        Ok(Some(token))
    }

    /// Takes the key from `token`, skips the colon, and leaves the first token of the value in `token`.
    fn read_key(&mut self, builder: &mut Builder<'_, 'a>, token: &mut Token<'a>) -> Result<Slot> {
        if !matches!(token, Token::Scalar(Step::String(_)) | Token::Unescaped(_)) {
            return Err(self.unexpected("object key string", token));
        }
        self.add_scalar(builder, token)?;
        *token = match self.tokens.read()? {
            Token::Colon => self.tokens.read()?,
            token => return Err(self.unexpected("colon", &token)),
        };
        Ok(Slot::Key)
    }

    fn add_scalar(&self, builder: &mut Builder<'_, 'a>, token: &Token<'a>) -> Result<()> {
        match token {
            Token::Scalar(step) => builder.add(*step),
            Token::Unescaped(text) => builder.add_value(LuaString::wrap(text)),
            _ => Err(self.unexpected("value", token)),
        }
    }

    fn add_table(&self, builder: &mut Builder<'_, 'a>, is_array: bool, depth: usize) -> Result<()> {
        if depth > self.depth_max {
            let position = self.tokens.position();
            return Err(error(
                self.lua,
                format_args!("Found too many nested data structures ({depth}) at character {position}"),
            ));
        }
        if !is_array || self.array_metatable.is_none() {
            return builder.add(Step::Table(0, 0));
        }
        let table = self.lua.create_table()?;
        table.set_metatable(self.array_metatable.clone())?;
        builder.add_value(table)
    }

    #[cold]
    fn unexpected(&self, expected: &str, found: &Token<'_>) -> Error {
        error(
            self.lua,
            format_args!(
                "Expected {expected} but found {} at character {}",
                found.name(),
                self.tokens.position()
            ),
        )
    }
}
