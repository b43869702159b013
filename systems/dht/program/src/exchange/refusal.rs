//! Interprets the error replies of dht, Redis and Valkey for the subcommands that act as their clients.

/// The meaning of an error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Loading,
    /// The server is running a script.
    Busy,
    ClusterDown,
    /// The server has no link to its primary, or the keys are moving.
    Unavailable,
    NeedsPassword,
    NoPermission,
    DiskError,
    /// The key has another type, or lacks the consumer group.
    KeyChanged,
    /// The code is `ERR`.
    General(Detail),
    Other,
}

/// The meaning of the words after `ERR`. Servers send nothing else that tells these errors apart, so the words are a part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    UnknownCommand,
    NoSuchKey,
    NoSuchShard,
    /// The leader has changed, or is making another change of the members.
    ChangeInProgress,
    Other,
}

impl Refusal {
    pub(crate) fn of(error: &str) -> Self {
        let (code, words) = error.split_once(' ').unwrap_or((error, ""));
        match code {
            "LOADING" => Self::Loading,
            "BUSY" => Self::Busy,
            "CLUSTERDOWN" => Self::ClusterDown,
            "MASTERDOWN" | "TRYAGAIN" => Self::Unavailable,
            "NOAUTH" => Self::NeedsPassword,
            "NOPERM" => Self::NoPermission,
            "MISCONF" => Self::DiskError,
            "WRONGTYPE" | "NOGROUP" => Self::KeyChanged,
            "ERR" => Self::General(match words {
                _ if words.starts_with("unknown command") => Detail::UnknownCommand,
                _ if words.starts_with("no such key") => Detail::NoSuchKey,
                _ if words.starts_with("the cluster has no shard named") => Detail::NoSuchShard,
                _ if words.ends_with("try again") => Detail::ChangeInProgress,
                _ => Detail::Other,
            }),
            _ => Self::Other,
        }
    }

    /// Whether the server may have data that it cannot return at the moment.
    pub(crate) fn is_temporary(self) -> bool {
        matches!(self, Self::Loading | Self::Busy | Self::ClusterDown | Self::Unavailable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_a_reply_does_not_change_its_meaning() {
        assert_eq!(
            Refusal::of("ERR the cluster has no shard named \"LOADING\""),
            Refusal::General(Detail::NoSuchShard)
        );
        assert_eq!(
            Refusal::of("ERR \"the cluster has no shard named\" is not a name"),
            Refusal::General(Detail::Other)
        );
        assert_eq!(
            Refusal::of("ERR this node is not the leader: try again"),
            Refusal::General(Detail::ChangeInProgress)
        );
    }
}
