//! Follows the redirections of a Redis Cluster. All keys are in one hash slot, so a redirection applies to the whole session.
//!
//! `MOVED` names the slot's owner, and the client reconnects to it. `ASK` means that the slot is migrating from a *source* node to a
//! *target* node. The script uses keys that it does not declare, so the target would run it even if some of those keys were still at the
//! source, and the script would take them for deleted. The client therefore follows `ASK` only once the source has no keys left.
//!
//! `ASK` is valid for one request. Until the migration ends, each batch of commands is held until the source has repeated its redirection,
//! and is then sent to the target with `ASKING`.

use super::Condition;
use super::diagnosis::Failure;
use super::{Link, Redis, Request, Value};
use crate::config::redis_url::address;
use machine::{Address, Context};
use std::collections::VecDeque;

/// The host in a redirection if the cluster prefers host names, but the node has none.
const UNKNOWN_HOST: &str = "?";

/// The maximum number of nodes that are remembered in addition to the hosts of the URL. The oldest is forgotten first.
const LEARNED_HOSTS_MAX: usize = 4;

/// A `MOVED` or `ASK` error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Redirection {
    pub is_ask: bool,
    slot: u16,
}

impl Redirection {
    /// Parses an error of the node at `from`. Also returns the node that the error names, unless its host is unknown.
    pub(super) fn parse(error: &str, from: &Address) -> Option<(Self, Option<Address>)> {
        let [kind @ ("MOVED" | "ASK"), slot, endpoint] = error.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some((Self { is_ask: kind == "ASK", slot: slot.parse().ok()? }, parse_endpoint(endpoint, from)))
    }

    /// Finds the node to which the redirection refers in a reply to `CLUSTER NODES`.
    fn find_node(self, nodes: &str, from: &Address) -> Option<Address> {
        let has_slot = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            first.parse().is_ok_and(|first: u16| first <= self.slot)
                && last.parse().is_ok_and(|last: u16| self.slot <= last)
        };
        nodes.lines().find_map(|line| {
            // The fields are the ID, `IP:PORT@BUS_PORT`, six others, and the slots.
            let mut fields = line.split(' ');
            let id = fields.next()?;
            let (endpoint, _) = fields.next()?.split_once('@')?;
            let is_target = if self.is_ask {
                nodes.contains(&format!("[{}->-{id}]", self.slot))
            } else {
                fields.skip(6).any(has_slot)
            };
            parse_endpoint(endpoint, from).filter(|_| is_target)
        })
    }
}

/// Parses `HOST:PORT`. An empty host stands for the host of `from`, and an IPv6 address need not have brackets.
fn parse_endpoint(endpoint: &str, from: &Address) -> Option<Address> {
    let (host, port) = endpoint.rsplit_once(':')?;
    let port = port.parse().ok()?;
    match (host.trim_matches(['[', ']']), from) {
        (UNKNOWN_HOST, _) | ("", Address::Unix(_)) => None,
        ("", Address::Ip(at)) => Some(std::net::SocketAddr::new(at.ip(), port).into()),
        ("", Address::Name(name, _)) => Some(Address::Name(name.clone(), port)),
        (host, _) => Some(address(host, port)),
    }
}

/// The state of a session that has received `ASK`.
#[derive(Debug)]
pub(super) struct Migration {
    slot: u16,
    target: Address,
    /// The commands that wait for the source to repeat its redirection.
    pub held: VecDeque<Vec<Vec<u8>>>,
    pub held_bytes: usize,
    /// The number of commands at the front of `held` that were there when the source was last asked.
    batch: usize,
}

impl Redis {
    /// Handles a redirection of the trial write that the handshake or a migration has sent on `link`.
    pub(super) fn on_redirection(
        &mut self,
        link: Link,
        redirection: Redirection,
        target: Option<Address>,
        cx: &mut impl Context,
    ) -> Result<(), Failure> {
        let Some(target) = target else {
            self.socket(link).send(Request::Nodes(redirection), &[b"CLUSTER", b"NODES"], cx);
            return Ok(());
        };
        let is_known = link == Link::Source && self.migration.as_ref().is_some_and(|it| it.target == target);
        match (redirection.is_ask, link) {
            (false, _) if is_known => self.end_migration(cx),
            (false, _) => return Err(Failure::Moved(target)),
            (true, Link::Source) if is_known => self.count_keys(link, redirection.slot, cx),
            (true, Link::Commands) if self.migration.is_none() => {
                let slot = redirection.slot;
                self.migration =
                    Some(Migration { slot, target, held: VecDeque::new(), held_bytes: 0, batch: 0 });
                self.count_keys(link, slot, cx);
            }
            (true, _) => {
                return Err(Failure::Transient(
                    Condition::MovingSlot.problem("is moving the hash slot to another node"),
                ));
            }
        }
        Ok(())
    }

    pub(super) fn on_nodes(
        &mut self,
        link: Link,
        redirection: Redirection,
        nodes: &str,
        cx: &mut impl Context,
    ) -> Result<(), Failure> {
        let Some(target) = redirection.find_node(nodes, &self.socket(link).address) else {
            return Err(Failure::Transient(
                "redirects to a node without a host name; set cluster-announce-hostname on every node".into(),
            ));
        };
        self.on_redirection(link, redirection, Some(target), cx)
    }

    fn count_keys(&mut self, link: Link, slot: u16, cx: &mut impl Context) {
        let command: [&[u8]; 3] = [b"CLUSTER", b"COUNTKEYSINSLOT", &slot.to_string().into_bytes()];
        self.socket(link).send(Request::KeysLeft, &command, cx);
    }

    /// Handles the number of keys that the source still has.
    pub(super) fn on_keys_left(
        &mut self,
        link: Link,
        count: &Value,
        cx: &mut impl Context,
    ) -> Result<(), Failure> {
        let Migration { slot, target, batch, .. } =
            self.migration.as_ref().expect("only a migration counts keys");
        if *count != Value::Integer(0) {
            return Err(Failure::Transient(
                Condition::MovingSlot.problem(format!("is moving the hash slot {slot} to {target}")),
            ));
        }
        if link == Link::Source {
            self.release(*batch, cx);
            self.ask_source(cx);
        } else {
            let target = target.clone();
            let source = self.sockets.remove(&link).expect("the source has just replied");
            self.sockets.insert(Link::Source, source);
            self.dial_server(target, cx);
        }
        Ok(())
    }

    /// Asks the source where the held commands belong, unless there are none or the previous batch is still waiting.
    pub(super) fn ask_source(&mut self, cx: &mut impl Context) {
        if let Some(migration) = self.migration.as_mut().filter(|it| it.batch == 0 && !it.held.is_empty()) {
            migration.batch = migration.held.len();
            self.send_trial_write(Link::Source, cx);
        }
    }

    /// Sends the first `count` held commands to the target.
    fn release(&mut self, count: usize, cx: &mut impl Context) {
        let (Some(migration), Some(socket)) = (&mut self.migration, self.sockets.get_mut(&Link::Commands))
        else {
            return;
        };
        migration.batch = 0;
        for command in migration.held.drain(..count) {
            migration.held_bytes -= command.iter().map(Vec::len).sum::<usize>();
            socket.send(Request::Optional, &[b"ASKING"], cx);
            socket.send(Request::Command, &command.iter().map(Vec::as_slice).collect::<Vec<_>>(), cx);
        }
    }

    /// Continues the session with the target, which now owns the slot.
    fn end_migration(&mut self, cx: &mut impl Context) {
        self.release(self.migration.as_ref().map_or(0, |migration| migration.held.len()), cx);
        self.migration = None;
        self.close(Link::Source, cx);
    }

    /// Remembers a node to which the client was redirected. The hosts of the URL may leave the cluster once their slots have moved.
    pub(super) fn learn_host(&mut self, node: Address) {
        if self.url.master_name.is_none() && !self.hosts.contains(&node) {
            if self.hosts.len() == self.url.hosts.len() + LEARNED_HOSTS_MAX {
                self.hosts.remove(self.url.hosts.len());
            }
            self.hosts.push(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_endpoint_is_parsed() {
        for (error, from, expected) in [
            ("MOVED 12 10.0.0.2:7", "first", Some("10.0.0.2:7")),
            ("MOVED 12 second.example:7", "first", Some("second.example:7")),
            ("MOVED 12 ::1:7", "first", Some("[::1]:7")),
            ("ASK 12 [fe80::2]:7", "first", Some("[fe80::2]:7")),
            ("MOVED 12 :7", "first", Some("first:7")),
            ("ASK 12 :7", "::2", Some("[::2]:7")),
            ("MOVED 12 ?:7", "first", None),
        ] {
            let (redirection, target) = Redirection::parse(error, &address(from, 1)).expect(error);
            assert_eq!(redirection, Redirection { is_ask: error.starts_with("ASK"), slot: 12 });
            assert_eq!(target.map(|it| it.to_string()).as_deref(), expected, "{error}");
        }
    }

    #[test]
    fn an_unknown_host_is_found_by_its_slot() {
        let nodes = "a 10.0.0.1:7@8 myself,master - 0 0 1 connected 0-11 13 [13->-c]\n\
                     b 10.0.0.2:7@8,name master - 0 0 2 connected 12\n\
                     c ::3:7@8 master - 0 0 3 connected 14-16383\n";
        let find = |is_ask, slot| Redirection { is_ask, slot }.find_node(nodes, &address("first", 1));
        assert_eq!(find(false, 12), Some(address("10.0.0.2", 7)));
        assert_eq!(find(false, 99), Some(address("::3", 7)));
        assert_eq!(find(true, 13), Some(address("::3", 7)));
        assert_eq!(find(true, 12), None);
    }
}
