//! FUNCTION. No function can be loaded, so these subcommands reply as a Redis without functions does. Test suites send
//! FUNCTION FLUSH together with FLUSHALL to reset a server.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::{FixedReply, ServerCommand};
use crate::protocol::errors::{Result, shown};

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "scripting", categories: &["scripting"], commands: &[
    running("fcall", MAY_REPLICATE, ProgramName::Function, "Calls a function."),
    running("fcall_ro", READONLY, ProgramName::Function, "Calls a function that only reads."),
    container("function", "Inspects functions."),
    on_server("function|flush", -2, WRITE | NOSCRIPT, flush, "Has no effect, because no function can be loaded."),
    on_server("function|list", -2, NOSCRIPT, list, "Returns an empty list."),
]};

/// `FUNCTION FLUSH [SYNC | ASYNC]`.
fn flush(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(2, "FUNCTION")?;
    if args.len() == 2 && !args.is(1, "SYNC") && !args.is(1, "ASYNC") {
        return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into());
    }
    Ok(ServerCommand::Ok)
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
fn list(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let (mut with_code, mut has_pattern) = (false, false);
    let mut words = args.from(1);
    while let Some(word) = words.next() {
        if !with_code && word.eq_ignore_ascii_case(b"WITHCODE") {
            with_code = true;
        } else if !has_pattern && word.eq_ignore_ascii_case(b"LIBRARYNAME") {
            words.next().ok_or("ERR library name argument was not given")?;
            has_pattern = true;
        } else {
            return Err(format!("ERR Unknown argument {}", shown(word)).into());
        }
    }
    Ok(ServerCommand::Fixed(FixedReply::EmptyArray))
}
