//! Replies to the server commands that need no state of a connection or of the server. Scripts can use these commands too.

use crate::commands::describe::describe;
use crate::commands::help;
use crate::commands::names::CommandNames;
use crate::commands::server_command::{FixedReply, ServerCommand};
use crate::config::REDIS_VERSION;
use crate::protocol::errors::{Error, Result};
use crate::protocol::reply::Reply;
use core::fmt::NumBuffer;
use machine::WallTime;
use wire::resp::Writer;

pub const NOT_FROM_SCRIPT: Error = Error::new("ERR This Redis command is not allowed from script");

/// Writes the reply to a stateless command. Any other command fails with [`NOT_FROM_SCRIPT`].
pub fn write_stateless(
    command: &ServerCommand<'_>,
    names: &CommandNames,
    now: WallTime,
    reply: &mut Reply<'_>,
) -> Result {
    let writer = &mut reply.resp();
    match command {
        ServerCommand::Ok => writer.ok(),
        ServerCommand::Ping(None) => writer.simple("PONG"),
        ServerCommand::Ping(Some(word)) | ServerCommand::Echo(word) => writer.bulk(word),
        ServerCommand::Fixed(fixed) => write_fixed(*fixed, writer),
        ServerCommand::Help(container) => help::write(container, writer),
        ServerCommand::Wait(wanted) => wanted.write_reply(false, 0, writer),
        ServerCommand::Lolwut => writer
            .verbatim(*b"txt", format!("{RING}\nRingwise dht, for Redis ver. {REDIS_VERSION}\n").as_bytes()),
        ServerCommand::Time => write_time(now, writer),
        ServerCommand::Describe(args) => describe(args, names, writer)?,
        _ => return Err(NOT_FROM_SCRIPT),
    }
    Ok(())
}

const RING: &str = "    o - o\n  /       \\\n o         o\n  \\       /\n    o - o\n";

fn write_fixed(reply: FixedReply, writer: &mut Writer<'_>) {
    match reply {
        FixedReply::Integer(number) => writer.integer(number),
        FixedReply::Text(text) => writer.verbatim(*b"txt", text.as_bytes()),
        FixedReply::EmptyArray => writer.array(0),
    }
}

/// TIME: the Unix time in seconds, and the microseconds within the current second.
fn write_time(now: WallTime, writer: &mut Writer<'_>) {
    let micros = now.micros();
    writer.array(2);
    for number in [micros / 1_000_000, micros % 1_000_000] {
        writer.bulk(number.format_into(&mut NumBuffer::new()).as_bytes());
    }
}
