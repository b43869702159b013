//! Splits JSON into tokens. As in Redis, a zero byte ends the input, and strings may contain other control characters.

use super::numbers;
use crate::errors::until_zero;
use crate::stack::Step;
use mlua::{Lua, Result};

pub(super) enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    /// A string without escapes, a number, a boolean or null.
    Scalar(Step<'a>),
    /// A string whose escapes have been replaced.
    Unescaped(Vec<u8>),
    End,
    /// The input is malformed for the given reason.
    Invalid(&'static str),
}

impl Token<'_> {
    /// Returns whether the token ends an array, or an object if `is_array` is false.
    pub(super) fn closes(&self, is_array: bool) -> bool {
        matches!((self, is_array), (Self::ArrayEnd, true) | (Self::ObjectEnd, false))
    }

    /// Returns the name of the token in error messages.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ArrayBegin => "T_ARR_BEGIN",
            Self::ArrayEnd => "T_ARR_END",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::Scalar(Step::String(_)) | Self::Unescaped(_) => "T_STRING",
            Self::Scalar(Step::Number(_)) => "T_NUMBER",
            Self::Scalar(Step::Boolean(_)) => "T_BOOLEAN",
            Self::Scalar(_) => "T_NULL",
            Self::End => "T_END",
            Self::Invalid(reason) => reason,
        }
    }
}

pub(super) struct Tokens<'a> {
    lua: &'a Lua,
    len: usize,
    rest: &'a [u8],
    /// The position to report in an error message, stored as the number of input bytes that remain from there. It marks the
    /// start of the last token, or the invalid part of a malformed string.
    marked_len: usize,
    allows_nonstandard_numbers: bool,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(lua: &'a Lua, text: &'a [u8], allows_nonstandard_numbers: bool) -> Self {
        let rest = until_zero(text);
        Self { lua, len: rest.len(), rest, marked_len: rest.len(), allows_nonstandard_numbers }
    }

    /// Returns the position of the last token's start, or of the invalid part if that token is a malformed string. The
    /// first byte has position 1.
    pub(super) fn position(&self) -> usize {
        self.len - self.marked_len + 1
    }

    /// Reads the next token. Fails only if Lua is out of memory.
    pub(super) fn read(&mut self) -> Result<Token<'a>> {
        while let [b' ' | b'\t' | b'\n' | b'\r', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.marked_len = self.rest.len();
        let (token, len) = match self.rest {
            [] => (Token::End, 0),
            [b'"', ..] => return Ok(self.read_string()),
            [b'{', ..] => (Token::ObjectBegin, 1),
            [b'}', ..] => (Token::ObjectEnd, 1),
            [b'[', ..] => (Token::ArrayBegin, 1),
            [b']', ..] => (Token::ArrayEnd, 1),
            [b':', ..] => (Token::Colon, 1),
            [b',', ..] => (Token::Comma, 1),
            [b'-' | b'0'..=b'9', ..] => return self.read_number(),
            text if text.starts_with(b"true") => (Token::Scalar(Step::Boolean(true)), 4),
            text if text.starts_with(b"false") => (Token::Scalar(Step::Boolean(false)), 5),
            text if text.starts_with(b"null") => (Token::Scalar(Step::Null), 4),
            text if self.allows_nonstandard_numbers && numbers::is_nonstandard(text) => {
                return self.read_number();
            }
            _ => (Token::Invalid("invalid token"), 0),
        };
        self.rest = &self.rest[len..];
        Ok(token)
    }

    fn read_number(&mut self) -> Result<Token<'a>> {
        if (self.allows_nonstandard_numbers || !numbers::is_nonstandard(self.rest))
            && let Some((number, len)) = numbers::parse_prefix(self.lua, self.rest)?
        {
            self.rest = &self.rest[len..];
            return Ok(Token::Scalar(Step::Number(number)));
        }
        Ok(Token::Invalid("invalid number"))
    }

    fn read_string(&mut self) -> Token<'a> {
        self.rest = &self.rest[1..];
        let mut unescaped = Vec::new();
        loop {
            let (plain, rest) =
                self.rest.split_at(memchr::memchr2(b'"', b'\\', self.rest).unwrap_or(self.rest.len()));
            if let [b'"', rest @ ..] = rest {
                self.rest = rest;
                if unescaped.is_empty() {
                    return Token::Scalar(Step::String(plain));
                }
                unescaped.extend_from_slice(plain);
                return Token::Unescaped(unescaped);
            }
            match read_escape(rest) {
                Ok((character, len)) => {
                    unescaped.extend_from_slice(plain);
                    unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.rest = &rest[len..];
                }
                Err(reason) => {
                    self.marked_len = rest.len();
                    return Token::Invalid(reason);
                }
            }
        }
    }
}

/// Returns the character and the length of the escape at the start of `text`, which is empty or begins with a backslash.
fn read_escape(text: &[u8]) -> std::result::Result<(char, usize), &'static str> {
    let character = match text {
        [] => return Err("unexpected end of string"),
        [_, byte @ (b'"' | b'/' | b'\\'), ..] => char::from(*byte),
        [_, b'b', ..] => '\x08',
        [_, b't', ..] => '\t',
        [_, b'n', ..] => '\n',
        [_, b'f', ..] => '\x0c',
        [_, b'r', ..] => '\r',
        [_, b'u', ..] => {
            let units = text.chunks(6).map_while(code_unit);
            let character = char::decode_utf16(units)
                .next()
                .and_then(|decoded| decoded.ok())
                .ok_or("invalid unicode escape code")?;
            return Ok((character, 6 * character.len_utf16()));
        }
        _ => return Err("invalid escape code"),
    };
    Ok((character, 2))
}

/// Parses `\uXXXX`.
fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits: &[u8; 4] = escape.strip_prefix(b"\\u")?.try_into().ok()?;
    digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
}
