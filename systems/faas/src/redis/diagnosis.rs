//! Interprets a server's errors and its `INFO`, and turns the findings into messages for the operator.

use machine::{Address, DisconnectReason};

/// The oldest supported version of Redis.
const VERSION_MIN: [u32; 2] = [6, 2];

/// The codes of the errors that concern the server's state, and not a particular command.
const UNAVAILABLE: &[&str] =
    &["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOAUTH", "NOSCRIPT", "READONLY", "TRYAGAIN"];

/// The summaries of problems, each after the texts that identify it in a server's error or in one of our messages. The first match applies.
const PUBLIC_REASONS: &[(&[&str], &str)] = &[
    (&["NOREPLICAS"], "the store has too few replicas to accept writes"),
    (&["OOM ", "the store is full"], "the store is out of memory"),
    (&["MISCONF"], "the store cannot write to its disk"),
    (&["READONLY", "read-only replica", "is not the master"], "the store is a read-only replica"),
    (&["LOADING"], "the store is loading its data"),
    (&["BUSY"], "the store is busy with a script"),
    (
        &["NOPERM", "ACL ", "user executing the script"],
        "the store's ACL denies a permission that the service needs",
    ),
    (&["WRONGPASS", "requires a password"], "the store rejects the password"),
    (&["CLUSTERDOWN", "MASTERDOWN"], "the store's cluster is down"),
    (&["TRYAGAIN", "moving the hash slot"], "the store is moving the hash slot to another node"),
    (&["FORMAT"], "the store's data has the format of another version"),
    (&["cannot keep up"], "the store cannot keep up with the requests"),
];

/// The reason for abandoning a server. Each string completes a sentence whose subject is the server. For example, "the store at ADDRESS" is
/// followed by "refused the connection".
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A later attempt may succeed.
    Transient(String),
    /// The operator must change the server or our options.
    Misconfigured(String),
    /// Another server has the keys.
    Moved(Address),
}

impl Failure {
    pub(super) fn disconnected(reason: DisconnectReason) -> Self {
        let text = match reason {
            DisconnectReason::Refused => "refused the connection",
            DisconnectReason::Unreachable => "is unreachable, or its name is unknown",
            DisconnectReason::TimedOut | DisconnectReason::BufferLimit => "does not respond",
            DisconnectReason::Untrusted => "failed the TLS handshake; check --tls-ca and --tls-client-cert",
            DisconnectReason::Exhausted => {
                "cannot be dialled, because this machine is out of sockets or memory"
            }
            DisconnectReason::Closed | DisconnectReason::Reset | DisconnectReason::Broken => {
                "closed the connection"
            }
        };
        Self::Transient(text.into())
    }

    /// Interprets an error reply.
    pub(super) fn from_error(error: &str) -> Self {
        // The error for an unknown command repeats the arguments, which may include a password.
        let error = error.split(", with args").next().unwrap_or_default();
        match code(error) {
            "WRONGPASS" => Self::Misconfigured("rejected the user name or password (WRONGPASS)".into()),
            "NOAUTH" => Self::Misconfigured("requires a password; set it with --store-password-file".into()),
            "READONLY" => Self::Transient("is a read-only replica".into()),
            "ERR" | "NOPERM" | "DENIED" if !error.contains("max number of clients") => {
                Self::Misconfigured(format!("replied: {error}"))
            }
            _ => Self::Transient(format!("replied: {error}")),
        }
    }
}

fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
}

/// Summarizes a problem with the store for clients without a token, who must not see addresses, user names or keys.
pub(crate) fn public_reason(problem: &str) -> &'static str {
    let known = PUBLIC_REASONS.iter().find(|(marks, _)| marks.iter().any(|mark| problem.contains(mark)));
    known.map_or("the store is unavailable", |(_, reason)| reason)
}

/// Returns whether this error calls for a new connection.
pub(super) fn is_unavailable(error: &str) -> bool {
    // Redis 6 wraps the error of a command that a script has called.
    UNAVAILABLE.contains(&code(error)) || error.contains("-READONLY ")
}

/// Returns whether the server refuses writes for the moment, but still serves reads.
pub(super) fn refuses_only_writes(error: &str) -> bool {
    matches!(code(error), "OOM" | "MISCONF")
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Checks that a server can be the store. `info` is empty if the server forbids `INFO`.
pub(super) fn check_server(info: &str, must_be_master: bool) -> Result<(), Failure> {
    if field(info, "redis_mode").or_else(|| field(info, "server_mode")) == Some("sentinel") {
        return Err(Failure::Misconfigured(
            "is a Sentinel; use redis+sentinel://HOST:PORT/MASTER_NAME".into(),
        ));
    }
    if let Some(version) = field(info, "redis_version")
        && version.split('.').map_while(|part| part.parse::<u32>().ok()).lt(VERSION_MIN)
    {
        let [major, minor] = VERSION_MIN;
        return Err(Failure::Misconfigured(format!("is Redis {version}; use {major}.{minor} or newer")));
    }
    if must_be_master && field(info, "role").is_some_and(|role| role != "master") {
        return Err(Failure::Transient("is not the master".into()));
    }
    Ok(())
}

/// Returns a warning unless the server never evicts keys. The policy is read from `INFO`, because hosted servers forbid `CONFIG`.
pub(super) fn eviction_warning(info: &str) -> Option<String> {
    let reason = match field(info, "maxmemory_policy") {
        Some("noeviction") => return None,
        Some(policy) => format!("its maxmemory-policy is {policy}"),
        None => "INFO does not show its maxmemory-policy".into(),
    };
    Some(format!("the store may evict tasks and results: {reason}; the policy must be noeviction"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, is_supported) in
            [("5.0.14", false), ("6.0.20", false), ("6.2.0", true), ("10.0.1", true)]
        {
            assert_eq!(check_server(&format!("redis_version:{version}\r\n"), true).is_ok(), is_supported);
        }
    }

    #[test]
    fn errors_are_classified_and_lose_their_arguments() {
        let unknown = Failure::from_error("ERR unknown command 'AUTH', with args beginning with: 'secret'");
        assert_eq!(unknown, Failure::Misconfigured("replied: ERR unknown command 'AUTH'".into()));
        for error in ["ERR max number of clients reached", "LOADING Redis is loading the dataset in memory"] {
            assert!(matches!(Failure::from_error(error), Failure::Transient(_)), "{error}");
        }
    }
}
