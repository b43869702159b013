//! Finds the leader of a cluster, starting from the nodes that the operator has named, and sends requests to it.

use super::status::Status;
use crate::dht::exchange::connection::{Access, Connection, error_text};
use dht::export::Reply;
use reactor::{ExitError, fatal};
use std::time::Duration;

/// The time allowed for connecting to a node, and for each of its replies. A node that hangs delays a status by this much.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Nodes<'a> {
    /// The addresses to try, in order.
    addresses: Vec<String>,
    access: Access<'a>,
    /// The address of the node whose status was returned last.
    current: String,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(addresses: &[String], access: Access<'a>) -> Self {
        Self { addresses: addresses.to_vec(), access, current: String::new() }
    }

    /// Returns the leader's status. If no leader answers, it returns the status of the first node that answers.
    pub(super) fn status(&mut self) -> Result<Status, ExitError> {
        let (address, first) = self.first_answer()?;
        self.current = address;
        if first.is_from_leader() {
            return Ok(first);
        }
        // A node that is cut off from the others does not know that they have a leader, so all members are candidates.
        let mut others: Vec<_> = first.members.iter().filter(|member| member.node != first.node).collect();
        others.sort_by_key(|member| (first.leader != Some(member.node), !member.reachable));
        for member in others {
            let address = member.address_for(self.access.is_tls());
            if let Ok(status) = self.ask(&address)
                && status.cluster == first.cluster
                && status.is_from_leader()
            {
                self.current = address;
                return Ok(status);
            }
        }
        Ok(first)
    }

    /// Adds the addresses of all members to those that are tried. The node that the operator has named may be the one that is being
    /// removed, and it then stops answering.
    pub(super) fn add_members(&mut self, status: &Status) {
        for member in &status.members {
            let address = member.address_for(self.access.is_tls());
            if !self.addresses.contains(&address) {
                self.addresses.push(address);
            }
        }
    }

    /// Sends a subcommand of `REPLICATION` to the node whose status was returned last. Returns the reason if the node refuses it.
    pub(super) fn request(&self, words: &[&str]) -> Result<Option<String>, ExitError> {
        let words: Vec<&[u8]> = ["REPLICATION"].iter().chain(words).map(|word| word.as_bytes()).collect();
        let error = Connection::connect(&self.current, &self.access, TIMEOUT)?.call(&words, error_text)?;
        Ok(error.map(|error| error.trim_start_matches("ERR ").to_owned()))
    }

    fn first_answer(&self) -> Result<(String, Status), ExitError> {
        let mut failures = Vec::new();
        for address in &self.addresses {
            match self.ask(address) {
                Ok(status) => return Ok((address.clone(), status)),
                Err(error) if is_temporary(&error) => failures.push(error.sentence),
                Err(error) => return Err(error),
            }
        }
        Err(ExitError::unreadable(format!(
            "{}; name another node with --server HOST:PORT",
            failures.join("; ")
        )))
    }

    fn ask(&self, address: &str) -> Result<Status, ExitError> {
        let parse = |reply: Reply<'_>| match reply {
            Reply::Bulk(json) => serde_json::from_slice(json).map_err(|error| error.to_string()),
            other => Err(error_text(other).unwrap_or_else(|| "the reply has the wrong type".to_owned())),
        };
        let status =
            Connection::connect(address, &self.access, TIMEOUT)?.call(&[b"REPLICATION", b"STATUS"], parse)?;
        status.map_err(|error| {
            let sentence =
                format!("the server at {address} has no status: {}", error.trim_start_matches("ERR "));
            match error.split(' ').next() {
                Some("LOADING" | "BUSY") => ExitError::unreadable(sentence),
                Some("NOAUTH") => ExitError::misuse(format!(
                    "the server at {address} requires a password: pass --auth-file"
                )),
                _ => ExitError::misuse(sentence),
            }
        })
    }
}

/// Whether an error means that a node is down or busy, so that another node or a later attempt may succeed.
pub(super) fn is_temporary(error: &ExitError) -> bool {
    error.status == fatal::STATUS_UNREADABLE
}
