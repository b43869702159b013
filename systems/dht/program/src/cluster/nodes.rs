//! Finds the leader of a cluster and sends requests to that leader. The search starts at the addresses that the operator has given.

use super::node_error::NodeError;
use super::status::Status;
use super::{LEADER_TIMEOUT, failed, retry};
use crate::exchange::connection::{Access, Connection, error_text, json};
use crate::exchange::refusal::{Detail, Refusal};
use crate::shard_map::{Shard, ShardMap};
use reactor::{ExitError, fatal};
use serde::de::DeserializeOwned;
use std::time::Duration;
use wire::resp::Reply;

/// The time allowed for connecting to a node, and for each of its replies. A node that hangs delays `dht cluster status` by this much.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The time allowed for a reply from the shard that coordinates changes to the shard map. That shard may have to wait for an election and
/// for the other shards.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Nodes<'a> {
    /// The addresses to try, in order.
    addresses: Vec<String>,
    access: Access<'a>,
    /// The address of the node whose status was returned last.
    current: String,
    /// If this is set, a status is accepted only from nodes of this shard. The check is needed because a node of another shard may have
    /// taken over the address of a lost member.
    shard: Option<String>,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(addresses: &[String], access: Access<'a>) -> Self {
        Self { addresses: addresses.to_vec(), access, current: String::new(), shard: None }
    }

    /// Returns the members of one shard.
    pub(super) fn of_shard(&self, shard: &Shard) -> Self {
        Self {
            shard: Some(shard.name.clone()),
            ..Self::new(&shard.addresses(self.access.is_tls()), self.access.clone())
        }
    }

    /// Returns the shard map of the first node that answers. Returns `None` if that node is still joining.
    pub(super) fn shard_map(&mut self) -> Result<Option<ShardMap>, NodeError> {
        self.first_answer(|nodes, address| match nodes.call(address, &["SHARDING", "STATUS"], TIMEOUT)? {
            Ok(map) => Ok(Some(map)),
            // The node may also have refused because it is loading or needs a password. `ask` sends `REPLICATION STATUS`, and
            // turns those cases into clear errors.
            Err(_) => nodes.ask(address).map(|_| None),
        })
    }

    /// Returns the shard of the first node that answers, if the cluster has several shards.
    pub(super) fn shard_among_several(&mut self) -> Option<String> {
        self.shard_map().ok()?.filter(|map| map.shards.len() > 1).map(|map| map.shard)
    }

    /// Returns the shard map, and adds the members of all shards to the addresses that are tried.
    pub(super) fn discover_shards(&mut self) -> Result<ShardMap, ExitError> {
        let map = match self.shard_map() {
            Ok(Some(map)) => map,
            Err(error) if error.refusal != Some(Refusal::Loading) => return Err(error.exit),
            Ok(None) | Err(_) => retry(LEADER_TIMEOUT, || self.sharding(&["STATUS"]), |_| true)?,
        };
        for shard in &map.shards {
            shard.addresses(self.access.is_tls()).into_iter().for_each(|address| self.add(address));
        }
        Ok(map)
    }

    /// Sends a subcommand of `SHARDING` to one node. After a temporary error, the next call uses another node.
    pub(super) fn sharding<T: DeserializeOwned>(&mut self, words: &[&str]) -> Result<T, NodeError> {
        let timeout = if words == ["STATUS"] { TIMEOUT } else { COORDINATOR_TIMEOUT };
        let classify = |error: String| {
            let refusal = Refusal::of(&error);
            let exit = match refusal {
                _ if refusal.is_temporary() => {
                    ExitError::unreadable(error.split_once(' ').unwrap_or_default().1)
                }
                Refusal::General(Detail::UnknownCommand) => failed(
                    "the server has no shards: it is not a replicated node of dht 0.1.6 or later".to_owned(),
                ),
                _ => failed(error.trim_start_matches("ERR ").to_owned()),
            };
            NodeError { exit, refusal: Some(refusal) }
        };
        let reply = self.call(&self.addresses[0], &[&["SHARDING"], words].concat(), timeout);
        reply
            .map_err(NodeError::from)
            .and_then(|reply| reply.map_err(classify))
            .inspect_err(|_| self.prefer_next())
    }

    /// Asks the first node whether its shard follows a Redis primary. If so, returns the primary's address.
    pub(super) fn followed_primary(&self) -> Option<String> {
        let mut node = Connection::connect(&self.addresses[0], &self.access, TIMEOUT).ok()?;
        let primary = node.call(&[b"INFO", b"replication"], |reply| {
            let Reply::Bulk(text) = reply else { return None };
            let mut lines = str::from_utf8(text).ok()?.lines();
            lines.find_map(|line| line.strip_prefix("replicaof_primary:")).map(str::to_owned)
        });
        primary.ok()?
    }

    /// Moves the first address to the end of the list.
    pub(super) fn prefer_next(&mut self) {
        self.addresses.rotate_left(1);
    }

    /// Returns the leader's status. If no leader answers, it returns the status of the first node that answers.
    pub(super) fn status(&mut self) -> Result<Status, ExitError> {
        let first = self.first_answer(Self::ask)?;
        self.current = self.addresses[0].clone();
        if first.is_from_leader() {
            return Ok(first);
        }
        // Ask all other members, because the first node may be cut off from them and not know that they have a leader.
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

    /// Adds the addresses of all members to the list of addresses to try. The operator may have given only the address of the node that
    /// is being removed, and that node will stop answering.
    pub(super) fn add_members(&mut self, status: &Status) {
        status.members.iter().for_each(|member| self.add(member.address_for(self.access.is_tls())));
    }

    fn add(&mut self, address: String) {
        if !self.addresses.contains(&address) {
            self.addresses.push(address);
        }
    }

    /// Sends a subcommand of `REPLICATION` to the node whose status was returned last. Returns the reason if the node refuses it.
    pub(super) fn request(&self, words: &[&str]) -> Result<Option<(Refusal, String)>, ExitError> {
        let words: Vec<&[u8]> = ["REPLICATION"].iter().chain(words).map(|word| word.as_bytes()).collect();
        let error = Connection::connect(&self.current, &self.access, TIMEOUT)?.call(&words, error_text)?;
        Ok(error.map(|error| (Refusal::of(&error), error.trim_start_matches("ERR ").to_owned())))
    }

    /// Tries each address in turn. The address that answers becomes the first one.
    /// If none answers, the error's refusal is `Loading` if any node is loading.
    fn first_answer<T>(&mut self, ask: impl Fn(&Self, &str) -> Result<T, NodeError>) -> Result<T, NodeError> {
        let mut failures = Vec::new();
        let mut refusal = None;
        for _ in 0..self.addresses.len() {
            match ask(self, &self.addresses[0]) {
                Err(error) if is_temporary(&error.exit) => {
                    refusal = refusal.or(error.refusal.filter(|refusal| *refusal == Refusal::Loading));
                    failures.push(error.exit.sentence);
                }
                answer => return answer,
            }
            self.prefer_next();
        }
        let sentence = format!("{}; name another node with --server HOST:PORT", failures.join("; "));
        Err(NodeError { exit: ExitError::unreadable(sentence), refusal })
    }

    /// Returns the JSON in a node's reply, or the text of its error reply.
    fn call<T: DeserializeOwned>(
        &self,
        address: &str,
        words: &[&str],
        timeout: Duration,
    ) -> Result<Result<T, String>, ExitError> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        Connection::connect(address, &self.access, timeout)?.call(&words, json)
    }

    fn ask(&self, address: &str) -> Result<Status, NodeError> {
        if let Some(expected) = &self.shard
            && let Ok(ShardMap { shard, .. }) = self.call(address, &["SHARDING", "STATUS"], TIMEOUT)?
            && shard != *expected
        {
            return Err(
                ExitError::unreadable(format!("the node at {address} belongs to shard {shard}")).into()
            );
        }
        self.call(address, &["REPLICATION", "STATUS"], TIMEOUT)?.map_err(|error| {
            let sentence =
                format!("the server at {address} has no status: {}", error.trim_start_matches("ERR "));
            let refusal = Refusal::of(&error);
            let exit = match refusal {
                Refusal::Loading | Refusal::Busy => ExitError::unreadable(sentence),
                Refusal::NeedsPassword => ExitError::misuse(format!(
                    "the server at {address} requires a password: pass --auth-file"
                )),
                _ => ExitError::misuse(sentence),
            };
            NodeError { exit, refusal: Some(refusal) }
        })
    }
}

/// Whether an error means that a node is down or busy, so that another node or a later attempt may succeed.
pub(super) fn is_temporary(error: &ExitError) -> bool {
    error.status == fatal::STATUS_UNREADABLE
}
