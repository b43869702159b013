//! Parses the replication commands. A Redis server cannot be a replica of this server, so SYNC serves only clients that want an RDB file,
//! such as `redis-cli --rdb`.

use crate::commands::args::Args;
use crate::commands::server_command::{Acknowledgements, ServerCommand, SyncOptions};
use crate::protocol::errors::{Error, Result, shown};

/// The error for a client that acts as a replica, and so expects a stream of writes after the RDB file.
pub const NO_REPLICAS: Error = Error::new(
    "ERR a Redis replica cannot follow this server: SYNC only sends a file, after REPLCONF capa eof rdb-only 1, as in redis-cli --rdb",
);

/// `WAIT replicas timeout`.
pub(super) fn wait(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let replicas = args.integer(1)?.max(0) as u64;
    Ok(ServerCommand::Wait(Acknowledgements { local: None, replicas, timeout_ms: args.timeout_ms(2)? }))
}

/// `WAITAOF local replicas timeout`.
pub(super) fn waitaof(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let local = match args.integer(1)? {
        count @ (0 | 1) => Some(count == 1),
        _ => return Err("ERR value is out of range, value must between 0 and 1".into()),
    };
    let replicas = args.integer(2).ok().and_then(|count| u64::try_from(count).ok());
    let replicas = replicas.ok_or("ERR value is out of range, must be positive")?;
    Ok(ServerCommand::Wait(Acknowledgements { local, replicas, timeout_ms: args.timeout_ms(3)? }))
}

/// `REPLCONF [option value …]`.
pub(super) fn replconf(args: Args<'_>) -> Result<ServerCommand<'_>> {
    if args.len().is_multiple_of(2) {
        return Err(Error::SYNTAX);
    }
    let mut options = SyncOptions::default();
    for name in (1..args.len()).step_by(2) {
        let value = name + 1;
        match args.at(name).to_ascii_lowercase().as_slice() {
            b"capa" if args.is(value, "ONE-SHARD") => options.accepts_one_shard = true,
            b"capa" => options.accepts_end_mark |= args.is(value, "EOF"),
            b"rdb-only" => match args.integer(value)? {
                flag @ (0 | 1) => options.is_file_only = Some(flag == 1),
                _ => return Err("ERR value is out of range, value must between 0 and 1".into()),
            },
            b"rdb-filter-only" => {
                let mut filters =
                    args.at(value).split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
                if let Some(filter) = filters.find(|filter| !filter.eq_ignore_ascii_case(b"functions")) {
                    return Err(format!("ERR Unsupported rdb-filter-only option: {}", shown(filter)).into());
                }
                options.omits_keys = true;
            }
            b"listening-port" => _ = args.integer(value)?,
            b"ip-address" => {}
            // A replica sends these only during replication, and expects no reply.
            b"ack" | b"getack" => return Ok(ServerCommand::NoReply),
            _ => return Err(format!("ERR Unrecognized REPLCONF option: {}", shown(args.at(name))).into()),
        }
    }
    Ok(ServerCommand::ConfigureSync(options))
}
