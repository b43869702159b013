//! Interprets a server's errors and its `INFO`, and turns the findings into messages for the operator.

use machine::{Address, DisconnectReason};

/// The oldest supported version of Redis.
const VERSION_MIN: [u32; 2] = [6, 2];

/// The codes of the errors that concern the server's state, and not a particular command.
const UNAVAILABLE: &[&str] =
    &["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOAUTH", "NOSCRIPT", "READONLY", "TRYAGAIN"];

/// A state of the store that `/readyz` can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    FewReplicas,
    OutOfMemory,
    DiskError,
    Replica,
    Loading,
    Busy,
    Denied,
    WrongPassword,
    ClusterDown,
    MovingSlot,
    OtherFormat,
    Overloaded,
    Other,
}

impl Condition {
    /// Interprets an error reply. Redis 6 wraps the error of a command that a script has called, so the code may be anywhere in the text.
    pub(crate) fn of(error: &str) -> Self {
        const MARKS: &[(&[&str], Condition)] = &[
            (&["NOREPLICAS"], Condition::FewReplicas),
            (&["OOM "], Condition::OutOfMemory),
            (&["MISCONF"], Condition::DiskError),
            (&["READONLY", "read-only replica"], Condition::Replica),
            (&["LOADING"], Condition::Loading),
            (&["BUSY"], Condition::Busy),
            (&["NOPERM", "ACL ", "user executing the script"], Condition::Denied),
            (&["WRONGPASS"], Condition::WrongPassword),
            (&["CLUSTERDOWN", "MASTERDOWN"], Condition::ClusterDown),
            (&["TRYAGAIN"], Condition::MovingSlot),
            (&["FORMAT"], Condition::OtherFormat),
        ];
        let known = MARKS.iter().find(|(marks, _)| marks.iter().any(|mark| error.contains(mark)));
        known.map_or(Self::Other, |(_, condition)| *condition)
    }

    pub(crate) fn problem(self, sentence: impl Into<String>) -> Problem {
        Problem { sentence: sentence.into(), condition: self }
    }

    /// Returns the summary for clients without a token, who must not see addresses, user names or keys.
    pub(crate) fn public_reason(self) -> &'static str {
        match self {
            Self::FewReplicas => "the store has too few replicas to accept writes",
            Self::OutOfMemory => "the store is out of memory",
            Self::DiskError => "the store cannot write to its disk",
            Self::Replica => "the store is a read-only replica",
            Self::Loading => "the store is loading its data",
            Self::Busy => "the store is busy with a script",
            Self::Denied => "the store's ACL denies a permission that the service needs",
            Self::WrongPassword => "the store rejects the password",
            Self::ClusterDown => "the store's cluster is down",
            Self::MovingSlot => "the store is moving the hash slot to another node",
            Self::OtherFormat => "the store's data has the format of another version",
            Self::Overloaded => "the store cannot keep up with the requests",
            Self::Other => "the store is unavailable",
        }
    }
}

/// A problem with the store, and its description for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) sentence: String,
    pub(crate) condition: Condition,
}

impl<T: Into<String>> From<T> for Problem {
    fn from(sentence: T) -> Self {
        Condition::Other.problem(sentence)
    }
}

/// The reason for abandoning a server. Each description completes a sentence whose subject is the server. For example, "the store at
/// ADDRESS" is followed by "refused the connection".
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A later attempt may succeed.
    Transient(Problem),
    /// The operator must change the server or our options.
    Misconfigured(Problem),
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
        let replied = Condition::of(error).problem(format!("replied: {error}"));
        match code(error) {
            "WRONGPASS" => Self::Misconfigured(
                Condition::WrongPassword.problem("rejected the user name or password (WRONGPASS)"),
            ),
            "NOAUTH" => Self::Misconfigured(
                Condition::WrongPassword.problem("requires a password; set it with --store-password-file"),
            ),
            "READONLY" => Self::Transient(Condition::Replica.problem("is a read-only replica")),
            "ERR" | "NOPERM" | "DENIED" if !error.contains("max number of clients") => {
                Self::Misconfigured(replied)
            }
            _ => Self::Transient(replied),
        }
    }
}

fn code(error: &str) -> &str {
    error.split(' ').next().unwrap_or_default()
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
        return Err(Failure::Misconfigured(
            format!("is Redis {version}; use {major}.{minor} or newer").into(),
        ));
    }
    if must_be_master && field(info, "role").is_some_and(|role| role != "master") {
        return Err(Failure::Transient(Condition::Replica.problem("is not the master")));
    }
    Ok(())
}

/// If the server can evict our keys, returns the reason for refusing new tasks. `volatile` policies evict only the output of ended tasks.
/// The settings are read from `INFO`, because hosted servers forbid `CONFIG`. A server that hides them there too is trusted.
pub(super) fn eviction_problem(info: &str) -> Option<String> {
    let policy = field(info, "maxmemory_policy").filter(|policy| policy.starts_with("allkeys"))?;
    (field(info, "maxmemory")? != "0").then(|| {
        format!(
            "new tasks are refused, because the store may evict them: it has a maxmemory, and its maxmemory-policy is {policy}; \
             set the policy to noeviction, or use another server"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn only_a_limit_with_a_policy_for_all_keys_evicts_tasks() {
        let evicts = |limit, policy| {
            eviction_problem(&format!("maxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n")).is_some()
        };
        assert!(evicts(1000, "allkeys-lfu"));
        assert!(!evicts(0, "allkeys-lru") && !evicts(1000, "volatile-lru") && !evicts(1000, "noeviction"));
        assert_eq!(eviction_problem(""), None);
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        for (version, is_supported) in
            [("5.0.14", false), ("6.0.20", false), ("6.2.0", true), ("10.0.1", true)]
        {
            assert_eq!(check_server(&format!("redis_version:{version}\r\n"), true).is_ok(), is_supported);
        }
    }

    #[test]
    fn the_condition_does_not_depend_on_our_description() {
        assert_eq!(Problem::from("knows no master named BUSY").condition, Condition::Other);
        let wrapped =
            Failure::from_error("ERR Error running script: @user_script:1: -READONLY You can't write");
        assert_matches!(wrapped, Failure::Misconfigured(Problem { condition: Condition::Replica, .. }));
    }

    #[test]
    fn errors_are_classified_and_lose_their_arguments() {
        let unknown = Failure::from_error("ERR unknown command 'AUTH', with args beginning with: 'secret'");
        assert_eq!(unknown, Failure::Misconfigured("replied: ERR unknown command 'AUTH'".into()));
        for error in ["ERR max number of clients reached", "LOADING Redis is loading the dataset in memory"] {
            assert_matches!(Failure::from_error(error), Failure::Transient(_), "{error}");
        }
    }
}
