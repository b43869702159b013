//! Parses the commands that replicas send to their primary, and the commands that wait for replicas.

use crate::commands::args::Args;
use crate::commands::server_command::{
    Acknowledged, Acknowledgements, RoleChange, ServerCommand, SyncOptions,
};
use crate::protocol::errors::{Error, Result, shown};

/// The maximum length of the host that a replica announces.
const HOST_MAX: usize = 255;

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
    let text = |index| str::from_utf8(args.at(index)).unwrap_or_default();
    for name in (1..args.len()).step_by(2) {
        let value = name + 1;
        match args.at(name).to_ascii_lowercase().as_slice() {
            b"capa" if args.is(value, "ONE-SHARD") => options.accepts_one_shard = true,
            b"capa" if args.is(value, "RDB-CHANNEL-REPL") => options.is_redis_8 = true,
            b"capa" if let Some(id) = text(value).strip_prefix("dht-") => {
                options.dht_cluster = id.parse().ok()
            }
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
            b"listening-port" => options.port = args.integer(value)?.try_into().ok(),
            b"ip-address" => {
                let is_valid = |byte: &u8| byte.is_ascii_graphic() && *byte != b',';
                if args.at(value).len() > HOST_MAX || !args.at(value).iter().all(is_valid) {
                    return Err("ERR REPLCONF ip-address must be a host name or an IP address".into());
                }
                options.host = Some(text(value).to_owned());
            }
            b"version" => {
                let mut numbers = text(value).split('.').map_while(|number| number.parse().ok());
                let version = numbers.next().zip(numbers.next());
                options.valkey_version = Some(version.ok_or("ERR Unrecognized version format")?);
            }
            // Every snapshot is uncompressed, and a replica may ignore its checksum.
            b"rdb-no-compress" | b"rdb-no-checksum" => {}
            // A replica sends these only during replication, and expects no reply.
            b"ack" => {
                let offset = |index| text(index).parse().unwrap_or(0);
                let synced = if args.is(value + 1, "FACK") { offset(value + 2) } else { 0 };
                return Ok(ServerCommand::Acknowledge(Acknowledged { applied: offset(value), synced }));
            }
            b"getack" => return Ok(ServerCommand::NoReply),
            _ => return Err(format!("ERR Unrecognized REPLCONF option: {}", shown(args.at(name))).into()),
        }
    }
    Ok(ServerCommand::ConfigureSync(Box::new(options)))
}

/// `PSYNC id offset [FAILOVER]`. A primary adds the option at the end of its FAILOVER, to make this replica take its place.
pub(super) fn psync(args: Args<'_>) -> Result<ServerCommand<'_>> {
    let next_offset = args.integer(2)?;
    Ok(match args.is(3, "FAILOVER") {
        true => ServerCommand::ChangeRole(RoleChange::TakeOver {
            id: args.at(1).into(),
            next_offset: next_offset as u64,
        }),
        false => ServerCommand::Psync(args.at(1), next_offset),
    })
}
