//! The replies to CLIENT HELP, CONFIG HELP and similar commands, which are made from the command table.

use crate::commands::table::{self, COMMANDS};
use wire::resp::Writer;

/// The arguments of each subcommand that has any.
const ARGUMENTS: &[(&str, &str)] = &[
    ("acl|cat", "[<category>]"),
    ("acl|deluser", "<user> [<user> ...]"),
    ("acl|dryrun", "<user> <command> [<argument> ...]"),
    ("acl|genpass", "[<bits>]"),
    ("acl|getuser", "<user>"),
    ("acl|log", "[<count> | RESET]"),
    ("acl|setuser", "<user> [<rule> ...]"),
    ("client|caching", "YES|NO"),
    (
        "client|kill",
        "<address> | [ID <id>] [TYPE <type>] [USER <user>] [ADDR <address>] [LADDR <address>] [MAXAGE <seconds>] [SKIPME YES|NO]",
    ),
    ("client|list", "[TYPE <type> | ID <id> ...]"),
    ("client|maint_notifications", "ON|OFF"),
    ("client|no-evict", "ON|OFF"),
    ("client|no-touch", "ON|OFF"),
    ("client|pause", "<milliseconds> [WRITE|ALL]"),
    ("client|reply", "ON|OFF|SKIP"),
    ("client|setinfo", "LIB-NAME|LIB-VER <text>"),
    ("client|setname", "<name>"),
    ("client|tracking", "ON|OFF [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]"),
    ("client|unblock", "<id> [TIMEOUT|ERROR]"),
    ("cluster|countkeysinslot", "<slot>"),
    ("cluster|getkeysinslot", "<slot> <count>"),
    ("cluster|keyslot", "<key>"),
    ("cluster|replicas", "<node>"),
    ("cluster|slaves", "<node>"),
    ("command|docs", "[<command> ...]"),
    ("command|getkeys", "<command> [<argument> ...]"),
    ("command|getkeysandflags", "<command> [<argument> ...]"),
    ("command|info", "[<command> ...]"),
    ("command|list", "[FILTERBY PATTERN|ACLCAT|MODULE <text>]"),
    ("config|get", "<pattern> [<pattern> ...]"),
    ("config|set", "<name> <value> [<name> <value> ...]"),
    ("function|delete", "<library>"),
    ("function|flush", "[ASYNC|SYNC]"),
    ("function|list", "[LIBRARYNAME <pattern>] [WITHCODE]"),
    ("function|load", "[REPLACE] <code>"),
    ("function|restore", "<payload> [APPEND|REPLACE|FLUSH]"),
    ("latency|graph", "<event>"),
    ("latency|histogram", "[<command> ...]"),
    ("latency|history", "<event>"),
    ("latency|reset", "[<event> ...]"),
    ("memory|usage", "<key> [SAMPLES <count>]"),
    ("object|encoding", "<key>"),
    ("object|freq", "<key>"),
    ("object|idletime", "<key>"),
    ("object|refcount", "<key>"),
    ("pubsub|channels", "[<pattern>]"),
    ("pubsub|numsub", "[<channel> ...]"),
    ("pubsub|shardchannels", "[<pattern>]"),
    ("pubsub|shardnumsub", "[<channel> ...]"),
    ("replication|remove", "<node>"),
    ("replication|transfer", "[<node>]"),
    ("replication|unset", "<name> [<name> ...]"),
    ("script|debug", "NO"),
    ("script|exists", "<sha1> [<sha1> ...]"),
    ("script|flush", "[ASYNC|SYNC]"),
    ("script|load", "<script>"),
    ("sentinel|ckquorum", "<name>"),
    ("sentinel|failover", "<name>"),
    ("sentinel|get-master-addr-by-name", "<name>"),
    ("sentinel|master", "<name>"),
    ("sentinel|replicas", "<name>"),
    ("sentinel|sentinels", "<name>"),
    ("sentinel|slaves", "<name>"),
    ("sharding|drain", "<shard> [RATE <bytes-per-second>] [CONFIRM] [DRYRUN]"),
    ("sharding|rebalance", "[INCLUDE <drained-shard>] [RATE <bytes-per-second>] [CONFIRM] [DRYRUN]"),
    ("sharding|remove", "<shard>"),
    ("slowlog|get", "[<count>]"),
    ("xgroup|create", "<key> <group> <id>|$ [MKSTREAM] [ENTRIESREAD <count>]"),
    ("xgroup|createconsumer", "<key> <group> <consumer>"),
    ("xgroup|delconsumer", "<key> <group> <consumer>"),
    ("xgroup|destroy", "<key> <group>"),
    ("xgroup|setid", "<key> <group> <id>|$ [ENTRIESREAD <count>]"),
    ("xinfo|consumers", "<key> <group>"),
    ("xinfo|groups", "<key>"),
    ("xinfo|stream", "<key> [FULL [COUNT <count>]]"),
];

fn arguments_of(subcommand: &str) -> Option<&'static str> {
    ARGUMENTS.iter().find(|(name, _)| *name == subcommand).map(|(_, arguments)| *arguments)
}

/// Writes a heading, and two lines for each subcommand of the command `container`.
pub(super) fn write(container: &str, writer: &mut Writer<'_>) {
    let subcommands = table::subcommands(&COMMANDS[table::id_of(container)]);
    writer.array(1 + 2 * subcommands.len());
    writer.simple(&format!(
        "{} <subcommand> [<argument> ...] has these subcommands:",
        container.to_uppercase()
    ));
    for subcommand in subcommands {
        let name = subcommand.name[container.len() + 1..].to_uppercase();
        writer.simple(format!("{name} {}", arguments_of(subcommand.name).unwrap_or_default()).trim_end());
        writer.simple(&format!("    {}", subcommand.summary));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_subcommands_that_take_arguments_describe_them() {
        let subcommands =
            COMMANDS.iter().filter(|command| command.id != command.parent && command.arity != 2);
        let mut names: Vec<_> = subcommands.map(|command| command.name).collect();
        names.sort_unstable();
        assert_eq!(names, ARGUMENTS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }
}
