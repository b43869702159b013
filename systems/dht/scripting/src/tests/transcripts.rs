//! Replays the files in `transcripts`, whose replies were recorded from Redis 7.4.7.
//!
//! A request is `> script`, `3> script` for RESP3, `load> library` or `call> function`, and continues on lines that start with `|`.
//! The line with `<` is the reply. Every call has the keys `key1` and `key2` and the argument `arg1`.

use super::Session;
use crate::Program;
use wire::resp::Version;

#[track_caller]
fn check(transcript: &str) {
    let mut session = Session::default();
    let mut library = None;
    let mut request = String::new();
    let mut differences = Vec::new();
    for line in transcript.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(more) = line.strip_prefix('|') {
            request = format!("{request}\n{}", more.trim_start());
            continue;
        }
        let Some(expected) = line.strip_prefix("< ") else {
            request = line.into();
            continue;
        };
        let (kind, text) = request.split_once("> ").unwrap();
        session.version = if kind == "3" { Version::Three } else { Version::Two };
        let found = match kind {
            "load" => match session.interpreter.load_library(text.as_bytes()) {
                Ok(loaded) => format!("${} {}", loaded.name.len(), library.insert(loaded).name),
                Err(text) => format!("-{text}"),
            },
            "call" => {
                let library = library.as_ref().unwrap();
                let index = library.functions.iter().position(|function| &*function.name == text).unwrap();
                session.run(Program::Function(library, index))
            }
            _ => session.eval(text),
        };
        if found.trim_end() != expected {
            differences.push(format!("{request}\n  expected {expected}\n     found {found}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn values_are_converted_as_in_redis() {
    check(include_str!("../../transcripts/conversions.txt"));
}

#[test]
fn api_behaves_as_in_redis() {
    check(include_str!("../../transcripts/api.txt"));
}

#[test]
fn errors_have_the_texts_of_redis() {
    check(include_str!("../../transcripts/errors.txt"));
}

#[test]
fn sandbox_refuses_what_redis_refuses() {
    check(include_str!("../../transcripts/sandbox.txt"));
}

#[test]
fn libraries_behave_as_in_redis() {
    check(include_str!("../../transcripts/functions.txt"));
}
