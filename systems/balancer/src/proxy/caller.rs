//! The sender of a request to the balancer itself, as [`super::access`] has identified it.

use core::fmt;
use std::net::IpAddr;

/// The sender of a request that is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Operator(Operator),
    /// The caller may only read, and must not see commands or output, because they may contain secrets.
    Viewer,
}

/// Identifies an operator in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    /// `name` comes from a line `NAME:TOKEN` of the token file. `from` is `None` for a Unix socket.
    Token {
        name: Option<Box<str>>,
        from: Option<IpAddr>,
    },
    OwnUser,
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token { name, from } => {
                match name {
                    Some(name) => write!(f, "the token of {name:?}")?,
                    None => f.write_str("a token without a name")?,
                }
                from.map_or(Ok(()), |from| write!(f, " from {from}"))
            }
            Self::OwnUser => f.write_str("the balancer's user or root"),
        }
    }
}

impl Caller {
    /// Returns the part of a problem's description that the caller may see. The text after the first `: ` or `; ` may quote a
    /// command or output, as in "exited with status 1; its last output was: …".
    pub(crate) fn visible_part<'a>(&self, problem: &'a str) -> &'a str {
        match self {
            Self::Operator(_) => problem,
            Self::Viewer => {
                let end = [": ", "; "].into_iter().filter_map(|mark| problem.find(mark)).min();
                &problem[..end.unwrap_or(problem.len())]
            }
        }
    }
}
