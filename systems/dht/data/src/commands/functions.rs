//! FCALL and FUNCTION. Functions call other commands, so they are run by `execution::Engine` and not by this module.
//!
//! A cluster client sends FUNCTION LOAD, RESTORE and DELETE to every core or shard, although one request already changes the libraries of
//! all of them. For such a client, it is therefore not an error to load the same code again or to delete a library that is already gone.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;
use crate::keyspace::Keyspace;
use crate::keyspace::libraries::Libraries;
use crate::protocol::errors::{Result, shown};
use crate::protocol::glob_pattern;
use crate::protocol::reply::{Reply, write_field};
use crate::rdb::read::Payload;
use crate::rdb::write::dump_libraries;
use scripting::{Function, Library};
use std::sync::Arc;
use wire::resp::Writer;

const CHANGES: Flags = WRITE | NOSCRIPT | IRREVERSIBLE;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "scripting", categories: &["scripting"], commands: &[
    running("fcall", MAY_REPLICATE, ProgramName::Function, "Calls a function."),
    running("fcall_ro", READONLY, ProgramName::Function, "Calls a function that only reads."),
    container("function", "Manages libraries of functions."),
    on_stores("function|delete", 3, CHANGES, Reach::Node, |a, k, r| k.change_definitions(|k| delete(a, k, r)),
        "Removes a library."),
    on_stores("function|dump", 2, NOSCRIPT, Reach::Node, dump, "Returns all libraries as a payload for FUNCTION RESTORE."),
    on_stores("function|flush", -2, CHANGES, Reach::Node, |a, k, r| k.change_definitions(|k| flush(a, k, r)),
        "Removes all libraries."),
    on_server("function|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("function")), "Lists the subcommands."),
    on_server("function|kill", 2, NOSCRIPT | ALLOW_BUSY, |_| Ok(ServerCommand::KillScript { is_function: true }),
        "Ends the running function, unless it has written."),
    on_stores("function|list", -2, NOSCRIPT, Reach::Node, list, "Describes the libraries and their functions."),
    on_stores("function|load", -3, CHANGES | DENYOOM, Reach::Node, |a, k, r| k.change_definitions(|k| load(a, k, r)),
        "Adds or replaces a library."),
    on_stores("function|restore", -3, CHANGES | DENYOOM, Reach::Node, |a, k, r| k.change_definitions(|k| restore(a, k, r)),
        "Adds the libraries of a payload."),
    on_server("function|stats", 2, NOSCRIPT | ALLOW_BUSY, |_| Ok(ServerCommand::FunctionStats),
        "Returns the running function, and the numbers of libraries and functions."),
]};

/// `FUNCTION LOAD [REPLACE] code`.
fn load(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let last = args.len() - 1;
    if let Some(index) = (1..last).find(|index| !args.is(*index, "REPLACE")) {
        return Err(format!("ERR Unknown option given: {}", shown(args.at(index))).into());
    }
    let is_repeated = keyspace.may_be_repeated
        && keyspace.programs().libraries.iter().any(|library| *library.code == *args.at(last));
    let programs = keyspace.programs();
    if last == 1 && !is_repeated {
        check_name_is_free(args.at(last), &programs.libraries)?;
    }
    let library = programs.compile_library(args.at(last))?;
    check_functions_are_free(&library, &programs.libraries, |owner| owner.name == library.name)?;
    keyspace.remove_library(library.name.as_bytes());
    keyspace.add_library(&library);
    reply.bulk(library.name.as_bytes());
    Ok(())
}

fn check_name_is_free(code: &[u8], existing: &Libraries) -> Result {
    let name = scripting::library_name(code)?;
    if existing.contains(name.as_bytes()) {
        Err(format!("ERR Library '{name}' already exists").into())
    } else {
        Ok(())
    }
}

/// Fails if an existing library already defines a function with the same name as a function in `library`. Existing libraries for which
/// `is_replaced` returns true are ignored.
fn check_functions_are_free(
    library: &Library,
    existing: &Libraries,
    is_replaced: impl Fn(&Library) -> bool,
) -> Result {
    let is_taken = |function: &&Function| {
        existing.function(function.name.as_bytes()).is_some_and(|(owner, _)| !is_replaced(owner))
    };
    match library.functions.iter().find(is_taken) {
        Some(function) => Err(format!("ERR Function {} already exists", function.name).into()),
        None => Ok(()),
    }
}

fn delete(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    if !keyspace.remove_library(args.at(1)) && !keyspace.may_be_repeated {
        return Err("ERR Library not found".into());
    }
    reply.ok();
    Ok(())
}

/// `FUNCTION FLUSH [SYNC | ASYNC]`.
fn flush(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    args.check_subcommand_length(2, "FUNCTION")?;
    if args.len() == 2 && !args.is(1, "SYNC") && !args.is(1, "ASYNC") {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
    }
    keyspace.flush_libraries();
    reply.ok();
    Ok(())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
fn list(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let (mut with_code, mut pattern) = (false, None);
    let mut words = args.from(1);
    while let Some(word) = words.next() {
        if !with_code && word.eq_ignore_ascii_case(b"WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && word.eq_ignore_ascii_case(b"LIBRARYNAME") {
            pattern =
                Some(words.next().ok_or("ERR library name argument was not given")?.to_ascii_lowercase());
        } else {
            return Err(format!("ERR Unknown argument {}", shown(word)).into());
        }
    }
    let is_wanted = |library: &&Arc<Library>| {
        pattern.as_ref().is_none_or(|pattern| {
            glob_pattern::matches(pattern, library.name.to_ascii_lowercase().as_bytes())
        })
    };
    let libraries: Vec<_> = keyspace.programs().libraries.iter().filter(is_wanted).collect();
    reply.array(libraries.len());
    libraries.into_iter().try_for_each(|library| {
        describe(library, with_code, &mut reply.resp());
        reply.check_length(args.limits.reply_max)
    })
}

fn describe(library: &Library, with_code: bool, writer: &mut Writer<'_>) {
    writer.map(3 + usize::from(with_code));
    write_field(writer, "library_name", &library.name);
    write_field(writer, "engine", "LUA");
    writer.bulk(b"functions");
    writer.array(library.functions.len());
    for function in &library.functions {
        writer.map(3);
        write_field(writer, "name", &function.name);
        writer.bulk(b"description");
        match &function.description {
            Some(description) => writer.bulk(description),
            None => writer.null(),
        }
        writer.bulk(b"flags");
        writer.set(function.flags.names().count());
        function.flags.names().for_each(|name| writer.simple(name));
    }
    if with_code {
        writer.bulk(b"library_code");
        writer.bulk(&library.code);
    }
}

fn dump(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.bulk(&dump_libraries(&keyspace.programs().libraries));
    reply.check_length(args.limits.reply_max)
}

/// The way in which FUNCTION RESTORE treats the existing libraries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    Append,
    Replace,
    Flush,
}

/// `FUNCTION RESTORE payload [APPEND | REPLACE | FLUSH]`. After an error, nothing has changed.
fn restore(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    const POLICIES: &[(&str, Policy)] =
        &[("APPEND", Policy::Append), ("REPLACE", Policy::Replace), ("FLUSH", Policy::Flush)];
    args.check_subcommand_length(3, "FUNCTION")?;
    let policy = if args.len() == 3 { args.choice(2, POLICIES) } else { Some(Policy::Append) };
    let policy =
        policy.ok_or("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")?;
    let payload = Payload::verify(args.at(1)).ok_or("ERR DUMP payload version or checksum are wrong")?;
    let may_be_repeated = keyspace.may_be_repeated;
    let programs = keyspace.programs();
    let mut restored = Libraries::default();
    for code in payload.decode_libraries(args.limits.request_max)? {
        check_name_is_free(&code, &restored)?;
        let library = programs.compile_library(&code)?;
        check_functions_are_free(&library, &restored, |_| false)?;
        restored.insert(&library);
    }
    let existing = &programs.libraries;
    let is_repeated =
        may_be_repeated && restored.iter().all(|new| existing.iter().any(|old| old.code == new.code));
    if policy == Policy::Append
        && !is_repeated
        && let Some(library) = restored.iter().find(|library| existing.contains(library.name.as_bytes()))
    {
        return Err(format!("ERR Library {} already exists", library.name).into());
    }
    if policy == Policy::Flush {
        keyspace.flush_libraries();
    } else {
        let is_replaced = |owner: &Library| restored.contains(owner.name.as_bytes());
        restored.iter().try_for_each(|library| check_functions_are_free(library, existing, is_replaced))?;
        // A function may move to another library, so all old libraries are removed before the first new one is added.
        restored.iter().for_each(|library| _ = keyspace.remove_library(library.name.as_bytes()));
    }
    restored.iter().for_each(|library| keyspace.add_library(library));
    reply.ok();
    Ok(())
}
