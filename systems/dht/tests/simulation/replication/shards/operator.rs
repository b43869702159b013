//! Starts shards, and administers them with the SHARDING command.

use crate::replication::clients::TIMEOUT;
use crate::replication::cluster::{Cluster, MS};
use crate::resp::{Connection, Reply, Request};
use machine::NodeId;
use serde_json::Value;
use std::time::Duration;

pub(super) const SHARD_SIZE: u16 = 3;

pub(super) fn name_of(shard: u16) -> String {
    if shard == 0 { "main".to_owned() } else { format!("s{shard}") }
}

pub(super) fn hosts_of(shard: u16) -> Vec<NodeId> {
    (shard * SHARD_SIZE..(shard + 1) * SHARD_SIZE).map(NodeId).collect()
}

pub(super) fn shards_in(status: &Value) -> &[Value] {
    status["shards"].as_array().expect("the status lists the shards")
}

/// Starts all nodes of a shard at once. The first shard has no `--shard`, like a cluster that was not planned to grow.
pub(super) fn add_shard(cluster: &mut Cluster<'_>, shard: u16) {
    for host in hosts_of(shard) {
        cluster.host(host).shard = (shard > 0).then(|| name_of(shard).into());
        cluster.add(host, host.0 > 0);
    }
}

/// The commands of an operator. The implementation decides what else happens while the operator waits.
pub(super) trait Operator<'a> {
    fn cluster(&mut self) -> &mut Cluster<'a>;

    /// Advances the time by at most one tick.
    fn advance(&mut self);

    /// Calls `poll` and advances the time until `poll` returns a value. Returns `None` if that does not happen within `span`.
    fn poll_for<T>(&mut self, span: Duration, mut poll: impl FnMut(&mut Self) -> Option<T>) -> Option<T> {
        let deadline = self.cluster().sim.now() + span;
        while self.cluster().sim.now() < deadline {
            if let Some(result) = poll(self) {
                return Some(result);
            }
            self.advance();
        }
        None
    }

    /// Repeats `attempt` with pauses until it succeeds.
    fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let deadline = self.cluster().sim.now() + self.cluster().sim.patience();
        loop {
            match attempt(self) {
                Ok(result) => return result,
                Err(why) => assert!(self.cluster().sim.now() < deadline, "the operator gives up: {why}"),
            }
            self.poll_for(50 * MS, |_| None::<()>);
        }
    }

    /// Sends a request. Returns a null if the connection is closed, and `None` if no reply arrives in time.
    fn ask_once(&mut self, host: NodeId, request: &str) -> Option<Reply> {
        let request = Request::command(request);
        let cluster = self.cluster();
        let mut connection = Connection::to(cluster.sim, host);
        connection.send(cluster.sim, std::slice::from_ref(&request));
        let reply = self.poll_for(TIMEOUT, |this| {
            let sim = &mut *this.cluster().sim;
            connection.poll(sim, &request).or_else(|| sim.is_closed(connection.client).then_some(Reply::Nil))
        });
        self.cluster().sim.reset(connection.client);
        reply
    }

    /// Sends a SHARDING subcommand to a random member.
    fn sharding(&mut self, words: &str) -> Result<Value, String> {
        let cluster = self.cluster();
        let host = cluster.pick(&cluster.members());
        self.sharding_on(host, words)
    }

    fn sharding_on(&mut self, host: NodeId, words: &str) -> Result<Value, String> {
        match self.ask_once(host, &format!("SHARDING {words}")) {
            Some(Reply::Bulk(json)) => Ok(serde_json::from_slice(&json).expect("the reply is JSON")),
            other => Err(format!("{words} on host {} got {other:?}", host.0)),
        }
    }

    fn await_status(&mut self, is_awaited: impl Fn(&Value) -> bool) -> Value {
        self.retry(|this| {
            let status = this.sharding("STATUS")?;
            if is_awaited(&status) { Ok(status) } else { Err(status.to_string()) }
        })
    }

    /// Waits until `count` shards report that they can tolerate the failure of one node.
    fn await_shards(&mut self, count: u16) -> Value {
        self.await_status(|status| {
            shards_in(status).iter().filter(|shard| shard["tolerated_failures"] == 1).count()
                == usize::from(count)
        })
    }

    /// Waits until the operation that `plan` describes has ended, and returns the status.
    fn await_end(&mut self, plan: &Value) -> Value {
        self.await_status(|status| status["last_operation"]["id"].as_u64() >= plan["id"].as_u64())
    }
}

impl<'a> Operator<'a> for Cluster<'a> {
    fn cluster(&mut self) -> &mut Self {
        self
    }

    fn advance(&mut self) {
        self.tick();
    }
}
