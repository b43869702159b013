//! EVAL and SCRIPT. Scripts call other commands, so they are run by `execution::Engine` and not by this module.

use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::ServerCommand;
use crate::keyspace::Keyspace;
use crate::protocol::errors::Result;
use crate::protocol::reply::Reply;
use scripting::Sha;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "scripting", categories: &["scripting"], commands: &[
    running("eval", MAY_REPLICATE, ProgramName::Body, "Runs a Lua script."),
    running("eval_ro", READONLY, ProgramName::Body, "Runs a Lua script that only reads."),
    running("evalsha", MAY_REPLICATE, ProgramName::Sha, "Runs a cached Lua script."),
    running("evalsha_ro", READONLY, ProgramName::Sha, "Runs a cached Lua script that only reads."),
    container("script", "Manages Lua scripts."),
    on_server("script|debug", 3, NOSCRIPT, debug, "Accepts only NO, because there is no debugger."),
    on_keys("script|exists", -3, NOSCRIPT, &[], exists, "Returns whether scripts are cached."),
    on_stores("script|flush", -2, NOSCRIPT | IRREVERSIBLE, Reach::Node, flush, "Removes all cached scripts."),
    on_server("script|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("script")), "Lists the subcommands."),
    on_server("script|kill", 2, NOSCRIPT | ALLOW_BUSY, |_| Ok(ServerCommand::KillScript { is_function: false }),
        "Ends the running script, unless it has written."),
    on_stores("script|load", 3, NOSCRIPT | STALE, Reach::Node, load, "Caches a script and returns its SHA-1 digest."),
]};

/// Parses a SHA-1 digest that a client has sent in upper or lower case.
pub fn parse_sha(word: &[u8]) -> Option<Sha> {
    Sha::try_from(word).ok().map(|sha| sha.map(|digit| digit.to_ascii_lowercase()))
}

fn debug(args: Args<'_>) -> Result<ServerCommand<'_>> {
    match args.choice(1, &[("NO", false), ("YES", true), ("SYNC", true)]) {
        Some(false) => Ok(ServerCommand::Ok),
        Some(true) => Err("ERR the Lua debugger is not supported".into()),
        None => Err("ERR Use SCRIPT DEBUG YES/SYNC/NO".into()),
    }
}

fn exists(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    reply.array(args.len() - 1);
    for word in args.from(1) {
        reply.integer(parse_sha(word).is_some_and(|sha| keyspace.programs().has_script(&sha)));
    }
    Ok(())
}

fn flush(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    if args.len() > 2 || (args.len() == 2 && !args.is(1, "SYNC") && !args.is(1, "ASYNC")) {
        return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
    }
    keyspace.flush_scripts_everywhere()?;
    reply.ok();
    Ok(())
}

fn load(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let now_us = keyspace.now.micros();
    let programs = keyspace.programs();
    let script = match programs.use_script(&scripting::sha(args.at(1)), now_us) {
        Some(script) => script,
        None => programs.compile_script(args.at(1))?,
    };
    keyspace.load_script(&script);
    keyspace.share_script(&script.body);
    reply.bulk(&script.sha);
    Ok(())
}
