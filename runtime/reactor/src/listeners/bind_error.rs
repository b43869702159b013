//! The reasons why a listener cannot be opened. An operator gets a sentence, and a task gets the error of the system.

use crate::lifecycle::fatal::ExitError;
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

const LOW_PORT: &str = "ports below 1024 require root or CAP_NET_BIND_SERVICE";

#[derive(Debug)]
pub(super) struct BindError {
    pub(super) sentence: String,
    pub(super) cause: io::Error,
}

impl BindError {
    pub(super) fn new(at: impl Display, why: String, cause: io::Error) -> Self {
        Self { sentence: format!("cannot listen on {at}: {why}"), cause }
    }

    /// Replaces the advice to choose a higher port, if the process may not bind `at`.
    pub(super) fn with_low_port_advice(self, at: SocketAddr, advice: Option<&str>) -> Self {
        match advice.filter(|_| self.cause.raw_os_error() == Some(libc::EACCES)) {
            Some(advice) => Self::new(at, format!("{LOW_PORT}; {advice}"), self.cause),
            None => self,
        }
    }

    pub(super) fn misuse(sentence: String) -> Self {
        Self { cause: io::Error::other(&*sentence), sentence }
    }
}

impl From<BindError> for ExitError {
    fn from(error: BindError) -> Self {
        Self::taken(error.sentence)
    }
}

pub(super) fn unix_refusal(path: &str, error: io::Error) -> BindError {
    let why = match error.kind() {
        io::ErrorKind::AddrInUse => "another program listens there; choose another path or stop it".into(),
        io::ErrorKind::NotFound => "its directory does not exist".into(),
        _ => error.to_string(),
    };
    BindError::new(path, why, error)
}

pub(super) fn refusal(at: SocketAddr, error: io::Error) -> BindError {
    let why = match error.raw_os_error() {
        Some(libc::EADDRINUSE) => "another program listens there; choose another port or stop it".into(),
        Some(libc::EACCES) => format!("{LOW_PORT}; choose a higher port"),
        Some(libc::EADDRNOTAVAIL) => "this machine has no such address".into(),
        Some(libc::EAFNOSUPPORT) if at.is_ipv6() => "this machine has no IPv6; remove the address".into(),
        _ => error.to_string(),
    };
    BindError::new(at, why, error)
}
