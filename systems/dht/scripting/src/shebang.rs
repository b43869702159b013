//! Parses the first line of a script or a library, such as `#!lua flags=no-writes` or `#!lua name=jobs`.
//!
//! Each error is the complete text of the error reply that Redis would send.

use crate::program::{Flags, parse_name};
use wire::Outcome;
use wire::resp::{Limits, Reader, Request};

/// Returns the code without its shebang. The line break stays, so that the line numbers in errors are right.
pub(crate) fn strip(source: &[u8]) -> &[u8] {
    line_end(source).map_or(source, |end| &source[end..])
}

/// Returns the flags of a script. The shebang is optional in a script. The error is the complete text of Redis's reply.
pub fn script_flags(body: &[u8]) -> Result<Flags, String> {
    if !body.starts_with(b"#!") {
        return Ok(Flags::default());
    }
    line_end(body).ok_or("ERR Invalid script shebang")?;
    let words = split(body).ok_or("ERR Invalid engine in script shebang")?;
    let engine = words.get(0).unwrap_or_default();
    if engine != b"#!lua" {
        return Err(quoting("Unexpected engine in script shebang", engine));
    }
    let mut flags = Flags { has_shebang: true, ..Flags::default() };
    for word in words.arguments(1) {
        let names =
            word.strip_prefix(b"flags=").ok_or_else(|| quoting("Unknown lua shebang option", word))?;
        for name in names.split(|byte| *byte == b',').filter(|_| !names.is_empty()) {
            flags.set(name).ok_or_else(|| quoting("Unexpected flag in script shebang", name))?;
        }
    }
    Ok(flags)
}

/// Returns the name of a library.
pub fn library_name(code: &[u8]) -> Result<Box<str>, String> {
    if !code.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let words = line_end(code).and_then(|_| split(code)).ok_or("ERR Invalid library metadata")?;
    let mut name = None;
    for word in words.arguments(1) {
        let value = match word.split_at_checked(b"name=".len()) {
            Some((option, value)) if option.eq_ignore_ascii_case(b"name=") => value,
            _ => return Err(quoting("Invalid metadata value given", word)),
        };
        if name.replace(value).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name =
        parse_name(name.ok_or("ERR Library name was not given")?).map_err(|text| format!("ERR {text}"))?;
    let engine = words.get(0).and_then(|word| word.strip_prefix(b"#!")).unwrap_or_default();
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(format!("ERR Engine '{}' not found", String::from_utf8_lossy(engine)));
    }
    Ok(name)
}

/// Returns the offset of the line break that ends the shebang. As in Redis, the line must not contain a zero byte.
fn line_end(source: &[u8]) -> Option<usize> {
    let end = 2 + memchr::memchr2(b'\n', 0, source.strip_prefix(b"#!")?)?;
    (source[end] == b'\n').then_some(end)
}

/// Splits the first line into words. A shebang has the quoting rules of Redis's inline commands.
fn split(source: &[u8]) -> Option<Request<'_>> {
    match Reader::new(Limits::default()).next(source) {
        Outcome::Done { value, .. } => Some(value),
        Outcome::Partial { .. } | Outcome::Fault(_) => None,
    }
}

fn quoting(message: &str, word: &[u8]) -> String {
    format!("ERR {message}: {}", String::from_utf8_lossy(word))
}
