//! The commands on the [settings that a replicated shard stores](crate::config::stored_settings). Their rows are in [`super::server`].

use crate::commands::args::Args;
use crate::config::stored_settings::stored_name;
use crate::keyspace::Keyspace;
use crate::protocol::errors::{Result, shown};
use crate::protocol::reply::{Reply, write_field};

/// `store-settings name value …`, which completes a CONFIG SET. The sender has checked the names and the values.
pub(super) fn store(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut settings = keyspace.settings();
    for pair in args.words[1..].as_chunks::<2>().0 {
        let [name, value] = pair.map(|word| String::from_utf8_lossy(word).into_owned());
        settings.set(name, value);
    }
    keyspace.set_settings(settings);
    reply.ok();
    Ok(())
}

/// `REPLICATION UNSET name …`.
pub(super) fn unset(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let mut settings = keyspace.settings();
    let mut count = 0;
    for word in args.from(1) {
        let unknown = || format!("ERR '{}' is not a setting that a cluster stores", shown(word));
        count += usize::from(settings.remove(stored_name(word).ok_or_else(unknown)?));
    }
    keyspace.set_settings(settings);
    reply.count(count);
    Ok(())
}

/// `REPLICATION SETTINGS`.
pub(super) fn list(_: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) -> Result {
    let settings = keyspace.settings();
    let writer = &mut reply.resp();
    writer.map(settings.iter().len());
    settings.iter().for_each(|(name, value)| write_field(writer, name, value));
    Ok(())
}
