//! The steps before the first request of a connection: the TLS handshake, and the AUTH and SELECT commands for a RESP server.

use super::transport::Transport;
use crate::options::{REDIS_PASSWORD_VARIABLE, without_arguments};
use std::sync::Arc;
use wire::resp::write_request;

#[derive(Clone, Debug, Default)]
pub(crate) struct Login {
    pub(crate) transport: Transport,
    /// The encoded commands. There are none if the target has neither a password nor a database.
    commands: Arc<[Vec<u8>]>,
    is_password_implicit: bool,
}

impl Login {
    /// `credentials` are a user name, which may be empty, and a password.
    pub(super) fn new(
        transport: Transport,
        credentials: Option<(&[u8], &[u8])>,
        database: Option<u32>,
    ) -> Self {
        let command = |words: &[&[u8]]| {
            let mut bytes = Vec::new();
            write_request(&mut bytes, words);
            bytes
        };
        let auth = credentials.map(|(user, password)| match user {
            b"" => command(&[b"AUTH", password]),
            user => command(&[b"AUTH", user, password]),
        });
        let select = database.map(|number| command(&[b"SELECT", number.to_string().as_bytes()]));
        Self { transport, commands: auth.into_iter().chain(select).collect(), is_password_implicit: false }
    }

    /// Records whether the password was taken from `REDISCLI_AUTH`.
    pub(super) fn with_implicit_password(self, is_password_implicit: bool) -> Self {
        Self { is_password_implicit, ..self }
    }

    /// Describes the server's error reply to the command at `index`. If AUTH has failed with a password that no option names, the
    /// description includes the source of that password.
    pub(super) fn describe_refusal(&self, index: usize, reply: &[u8]) -> String {
        let why = String::from_utf8_lossy(without_arguments(reply));
        match self.is_password_implicit && index == 0 {
            true => format!("{why} (the password was taken from {REDIS_PASSWORD_VARIABLE})"),
            false => why.into_owned(),
        }
    }

    pub(crate) fn commands(&self) -> &[Vec<u8>] {
        &self.commands
    }
}
