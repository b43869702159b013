//! The commands about connections: AUTH, HELLO, CLIENT and others.

use crate::acl::user::WORD_MAX;
use crate::commands::args::Args;
use crate::commands::row::*;
use crate::commands::server_command::{
    ClientCommand, ClientFilter, ClientKind, Credentials, Hello, Query, ReplyMode, ServerCommand,
};
use crate::commands::tracking::{self, TrackingCommand};
use crate::protocol::errors::{Error, Result, shown};
use wire::resp::{Version, integer};

const OPEN: Flags = NOSCRIPT | LOADING | STALE;
const HANDSHAKE: Flags = OPEN | FAST | NO_AUTH | ALLOW_BUSY;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "connection", categories: &["connection"], commands: &[
    on_server("auth", -2, HANDSHAKE, auth, "Authenticates the connection."),
    container("client", "Inspects and configures connections."),
    on_server("client|caching", 3, OPEN, caching, "Selects whether the keys of the next command are tracked."),
    on_server("client|getname", 2, OPEN, |_| client_command(ClientCommand::GetName), "Returns the name of the connection."),
    on_server("client|getredir", 2, OPEN, |_| Ok(ServerCommand::Tracking(TrackingCommand::GetRedirect)),
        "Returns the ID of the client that receives the invalidations."),
    on_server("client|help", 2, LOADING | STALE, |_| Ok(ServerCommand::Help("client")), "Lists the subcommands."),
    on_server("client|id", 2, OPEN, |_| client_command(ClientCommand::Id), "Returns the id of the connection."),
    on_server("client|info", 2, OPEN, |_| client_command(ClientCommand::Info), "Describes the connection."),
    on_server("client|kill", -3, ADMIN | OPEN, kill, "Closes connections."),
    on_server("client|list", -2, ADMIN | OPEN, list, "Describes all connections."),
    // Libraries send this command unasked, so it must not fill the ACL log.
    on_server("client|maint_notifications", -3, OPEN | NO_AUTH, ignored_switch, "Has no effect, because this server announces no maintenance."),
    on_server("client|no-evict", 3, ADMIN | OPEN, ignored_switch, "Has no effect, because clients are never evicted."),
    on_server("client|no-touch", 3, OPEN, ignored_switch, "Has no effect."),
    on_server("client|pause", -3, ADMIN | OPEN, pause, "Delays all commands, or those that may write."),
    on_server("client|reply", 3, OPEN, reply, "Turns replies off or on."),
    on_server("client|setinfo", 4, OPEN, set_info, "Sets the name or the version of the client's library."),
    on_server("client|setname", 3, OPEN, set_name, "Sets the name of the connection."),
    on_server("client|tracking", -3, OPEN, |args| tracking::parse(&args).map(ServerCommand::Tracking),
        "Turns invalidations for client-side caching on or off."),
    on_server("client|trackinginfo", 2, OPEN, |_| Ok(ServerCommand::Tracking(TrackingCommand::Info)), "Describes the tracking mode."),
    on_server("client|unblock", -3, ADMIN | OPEN, unblock, "Ends the blocking command of another client."),
    on_server("client|unpause", 2, ADMIN | OPEN, |_| Ok(ServerCommand::Query(Query::Pause(None))), "Ends a CLIENT PAUSE."),
    on_server("echo", 2, LOADING | STALE | FAST, |args| Ok(ServerCommand::Echo(args.at(1))), "Returns its argument."),
    on_server("hello", -1, HANDSHAKE, hello, "Selects the protocol version, and can authenticate."),
    on_server("ping", -1, FAST, ping, "Returns PONG or its argument."),
    on_server("quit", -1, HANDSHAKE, |_| Ok(ServerCommand::Quit), "Closes the connection."),
    on_server("reset", 1, HANDSHAKE, |_| Ok(ServerCommand::Reset), "Resets the state of the connection."),
    on_server("select", 2, LOADING | STALE | FAST, select, "Selects a database."),
]};

fn ping(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.len() > 2 {
        return Err(Error::arity("ping"));
    }
    Ok(ServerCommand::Ping(args.get(1)))
}

fn select(args: Args<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Select(args.database(1)?))
}

fn auth(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let credentials = match args.len() {
        2 => Credentials { user: None, secret: args.at(1) },
        3 => Credentials { user: Some(args.at(1)), secret: args.at(2) },
        _ => return Err(Error::SYNTAX),
    };
    Ok(ServerCommand::Auth(credentials))
}

fn hello(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let mut hello = Hello::default();
    if let Some(version) = args.get(1) {
        hello.version = Some(match integer(version) {
            Some(2) => Version::Two,
            Some(3) => Version::Three,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
        });
    }
    let mut index = 2;
    while index < args.len() {
        let left = args.len() - index - 1;
        if args.is(index, "AUTH") && left >= 2 {
            let (user, secret) = (Some(args.at(index + 1)), args.at(index + 2));
            hello.credentials = Some(Credentials { user, secret });
            index += 3;
        } else if args.is(index, "SETNAME") && left >= 1 {
            hello.name = Some(printable(args.at(index + 1), "Client names")?);
            index += 2;
        } else {
            hello.unknown = Some(args.at(index));
            break;
        }
    }
    Ok(ServerCommand::Hello(hello))
}

/// The maximum length of a client or library name, in bytes. Redis has no limit here; this one bounds the memory of a connection.
const NAME_MAX: usize = 1024;

/// Checks that a name can appear in a line of CLIENT LIST: it must be printable and contain no spaces.
fn printable<'r>(name: &'r [u8], what: &str) -> Result<&'r [u8]> {
    if name.iter().any(|byte| !(b'!'..=b'~').contains(byte)) {
        return Err(format!("ERR {what} cannot contain spaces, newlines or special characters.").into());
    }
    if name.len() > NAME_MAX {
        return Err(format!("ERR {what} cannot be longer than {NAME_MAX} bytes.").into());
    }
    Ok(name)
}

fn client_command(command: ClientCommand<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Client(command))
}

fn set_name(args: Args<'_>) -> Result<ServerCommand<'_>> {
    client_command(ClientCommand::SetName(printable(args.at(1), "Client names")?))
}

fn set_info(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.is(1, "LIB-NAME") {
        client_command(ClientCommand::SetLibrary(printable(args.at(2), &shown(args.at(1)))?))
    } else if args.is(1, "LIB-VER") {
        client_command(ClientCommand::SetLibraryVersion(printable(args.at(2), &shown(args.at(1)))?))
    } else {
        Err(format!("ERR Unrecognized option '{}'", shown(args.at(1))).into())
    }
}

/// CLIENT LIST [TYPE NORMAL|MASTER|REPLICA|PUBSUB] | [ID number …].
fn list(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let filter = match args.len() {
        1 => ClientFilter::default(),
        3 if args.is(1, "TYPE") => with_type(ClientFilter::default(), args.at(2))?,
        3.. if args.is(1, "ID") => {
            let invalid = || Error::from("ERR Invalid client ID");
            let id = |word| integer(word).and_then(|id| u64::try_from(id).ok()).ok_or_else(invalid);
            let ids: Result<Vec<u64>> = args.from(2).map(id).collect();
            ClientFilter { ids: Some(ids?), ..ClientFilter::default() }
        }
        _ => return Err(Error::SYNTAX),
    };
    Ok(ServerCommand::Query(Query::ListClients(filter)))
}

/// Restricts a filter to the client type given in `word`.
fn with_type(filter: ClientFilter, word: &[u8]) -> Result<ClientFilter> {
    let kind = match &word.to_ascii_lowercase()[..] {
        b"normal" => ClientKind::Normal,
        b"pubsub" => ClientKind::Subscriber,
        b"replica" | b"slave" => ClientKind::Replica,
        b"master" => ClientKind::Master,
        _ => return Err(format!("ERR Unknown client type '{}'", shown(word)).into()),
    };
    Ok(ClientFilter { kind: Some(kind), ..filter })
}

/// CLIENT KILL address, or CLIENT KILL [ID number] [TYPE type] [USER name] [ADDR address] [LADDR address] [MAXAGE seconds] [SKIPME YES|NO].
/// The first form can close the calling client's own connection. The second form skips that connection unless SKIPME NO is given.
fn kill(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let text = |word: &[u8]| String::from_utf8_lossy(&word[..word.len().min(WORD_MAX)]).into_owned();
    if args.len() == 2 {
        let filter = ClientFilter { address: Some(text(args.at(1))), ..ClientFilter::default() };
        return Ok(ServerCommand::Query(Query::KillClients { filter, is_old_form: true }));
    }
    let mut filter = ClientFilter { skip_self: true, ..ClientFilter::default() };
    for index in (1..args.len()).step_by(2) {
        let Some(value) = args.get(index + 1) else { return Err(Error::SYNTAX) };
        match () {
            () if args.is(index, "ID") => {
                let id = integer(value).and_then(|id| u64::try_from(id).ok()).filter(|id| *id > 0);
                let too_small = || Error::from("ERR client-id should be greater than 0");
                filter.ids = Some(vec![id.ok_or_else(too_small)?]);
            }
            () if args.is(index, "TYPE") => filter = with_type(filter, value)?,
            () if args.is(index, "MAXAGE") => {
                let age = integer(value).ok_or("ERR maxage is not an integer or out of range")?;
                filter.age_min_s = u64::try_from(age)
                    .ok()
                    .filter(|age| *age > 0)
                    .ok_or("ERR maxage should be greater than 0")?;
            }
            () if args.is(index, "ADDR") => filter.address = Some(text(value)),
            () if args.is(index, "LADDR") => filter.listener = Some(text(value)),
            () if args.is(index, "USER") => filter.user = Some(text(value)),
            () if args.is(index, "SKIPME") && args.is(index + 1, "YES") => filter.skip_self = true,
            () if args.is(index, "SKIPME") && args.is(index + 1, "NO") => filter.skip_self = false,
            () => return Err(Error::SYNTAX),
        }
    }
    Ok(ServerCommand::Query(Query::KillClients { filter, is_old_form: false }))
}

fn reply(args: Args<'_>) -> Result<ServerCommand<'_>> {
    match () {
        () if args.is(1, "ON") => Ok(ServerCommand::SetReplyMode(ReplyMode::On)),
        () if args.is(1, "OFF") => Ok(ServerCommand::SetReplyMode(ReplyMode::Off)),
        () if args.is(1, "SKIP") => Ok(ServerCommand::SetReplyMode(ReplyMode::SkipNext)),
        () => Err(Error::SYNTAX),
    }
}

/// `CLIENT PAUSE timeout [WRITE | ALL]`.
fn pause(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(3, "CLIENT")?;
    if args.len() == 3 && !args.is(2, "WRITE") && !args.is(2, "ALL") {
        return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into());
    }
    Ok(ServerCommand::Pause { timeout_ms: args.timeout_ms(1)?, is_all: !args.is(2, "WRITE") })
}

fn caching(args: Args<'_>) -> Result<ServerCommand<'_>> {
    Ok(ServerCommand::Tracking(TrackingCommand::Caching(args.choice(1, &[("YES", true), ("NO", false)]))))
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`.
fn unblock(args: Args<'_>) -> Result<ServerCommand<'_>> {
    args.check_subcommand_length(3, "CLIENT")?;
    if args.len() == 3 && !args.is(2, "TIMEOUT") && !args.is(2, "ERROR") {
        return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
    }
    Ok(ServerCommand::Query(Query::Unblock { id: args.integer(1)? as u64, is_error: args.is(2, "ERROR") }))
}

/// Accepts ON or OFF, and changes nothing.
fn ignored_switch(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.is(1, "ON") || args.is(1, "OFF") { Ok(ServerCommand::Ok) } else { Err(Error::SYNTAX) }
}
