//! Presents a [`View`] as Redis Sentinel would: the leader is the master, the other members are its replicas, and every member is a
//! Sentinel.

use crate::membership::member_list::Endpoint;
use crate::membership::view::{MemberView, Standing, View};
use dht_data::commands::server_command::SentinelQuery;
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::write_field;
use std::net::SocketAddr;
use wire::resp::Writer;

pub(crate) const UNKNOWN_NAME: Error = Error::new("ERR No such master with that name");
const NO_LEADER: Error = Error::new("CLUSTERDOWN this node knows no leader");

/// The cluster as it is described to one client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Discovery<'a> {
    pub(crate) view: &'a View,
    pub(crate) name: &'a str,
    /// The address that the client has connected to.
    pub(crate) listener: Option<SocketAddr>,
    /// The client has connected to the Sentinel port, so it is given the Sentinel ports of the other members.
    pub(crate) is_at_sentinel_port: bool,
}

impl Discovery<'_> {
    /// Writes the reply to a query about the cluster. `name` is the master name that the client has asked for, if any.
    pub(crate) fn reply(&self, query: SentinelQuery, name: Option<&[u8]>, into: &mut Writer<'_>) -> Result {
        let view = self.view;
        let is_known = name.is_none_or(|name| name == self.name.as_bytes());
        let leader = view.reachable_leader().filter(|_| is_known);
        match query {
            SentinelQuery::Address => match leader {
                Some(leader) => {
                    into.array(2);
                    into.bulk(leader.endpoint.host_for(self.listener).as_bytes());
                    into.bulk(leader.endpoint.port.to_string().as_bytes());
                }
                None => into.null_array(),
            },
            _ if !is_known => return Err(UNKNOWN_NAME),
            SentinelQuery::Master => self.write_master(leader.ok_or(NO_LEADER)?, into),
            SentinelQuery::Masters => {
                into.array(leader.iter().len());
                leader.iter().for_each(|leader| self.write_master(leader, into));
            }
            // A node without a leader cannot know which of the members are followers.
            SentinelQuery::Replicas => match leader {
                Some(leader) => {
                    into.array(view.followers().count());
                    view.followers().for_each(|follower| self.write_replica(follower, leader, into));
                }
                None => into.array(0),
            },
            SentinelQuery::Sentinels => {
                into.array(view.others().count());
                for mut other in view.others().cloned() {
                    if let Some(port) = other.sentinel_port.filter(|_| self.is_at_sentinel_port) {
                        other.endpoint.port = port;
                    }
                    self.write_member(
                        &other,
                        &run_id(other.disk),
                        &flags("sentinel", other.is_reachable),
                        &[],
                        into,
                    );
                }
            }
            SentinelQuery::Quorum => {
                let (reachable, needed) = (view.reachable_voters(), view.majority());
                if reachable < needed {
                    return Err(
                        format!("NOQUORUM {reachable} usable Sentinels. A majority needs {needed}").into()
                    );
                }
                into.simple(&format!(
                    "OK {reachable} usable Sentinels. Quorum and failover authorization can be reached"
                ));
            }
            SentinelQuery::MyId => {
                let me =
                    view.member(view.node).ok_or("CLUSTERDOWN this node has not joined a cluster yet")?;
                into.bulk(run_id(me.disk).as_bytes());
            }
        }
        Ok(())
    }

    /// Returns the lines of INFO's section `sentinel`.
    pub(crate) fn info_lines(&self) -> Vec<String> {
        let master = self.view.reachable_leader().map(|leader| {
            format!(
                "master0:name={},status=ok,address={}:{},slaves={},sentinels={}",
                self.name,
                leader.endpoint.host_for(self.listener),
                leader.endpoint.port,
                self.view.followers().count(),
                self.view.members.len()
            )
        });
        let count = format!("sentinel_masters:{}", master.iter().len());
        [count, "sentinel_tilt:0".to_owned()].into_iter().chain(master).collect()
    }

    fn write_master(&self, leader: &MemberView, into: &mut Writer<'_>) {
        let fields = [
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.view.term.to_string()),
            ("num-slaves", self.view.followers().count().to_string()),
            ("num-other-sentinels", self.view.others().count().to_string()),
            ("quorum", self.view.majority().to_string()),
        ];
        self.write_member(leader, self.name, "master", &fields, into);
    }

    fn write_replica(&self, follower: &MemberView, leader: &MemberView, into: &mut Writer<'_>) {
        let fields = [
            ("role-reported", "slave".to_owned()),
            ("master-link-status", if follower.is_reachable { "ok" } else { "err" }.to_owned()),
            ("master-host", leader.endpoint.host_for(self.listener)),
            ("master-port", leader.endpoint.port.to_string()),
            ("slave-priority", priority(follower).to_string()),
            ("replica-announced", "1".to_owned()),
        ];
        let name = follower.endpoint.to_string();
        self.write_member(follower, &name, &flags("slave", follower.is_reachable), &fields, into);
    }

    fn write_member(
        &self,
        member: &MemberView,
        name: &str,
        flags: &str,
        more: &[(&str, String)],
        into: &mut Writer<'_>,
    ) {
        into.map(5 + more.len());
        write_field(into, "name", name);
        write_field(into, "ip", &member.endpoint.host_for(self.listener));
        write_field(into, "port", &member.endpoint.port.to_string());
        write_field(into, "runid", &run_id(member.disk));
        write_field(into, "flags", flags);
        more.iter().for_each(|(field, value)| write_field(into, field, value));
    }
}

fn flags(role: &str, is_reachable: bool) -> String {
    if is_reachable { role.to_owned() } else { format!("s_down,{role},disconnected") }
}

/// Formats a number as a Redis run ID, which has 40 hexadecimal digits.
pub(crate) fn run_id(number: u64) -> String {
    format!("{number:040x}")
}

/// Returns the `replica-priority` of a member. In Redis, 0 means that the replica is never promoted.
pub(crate) fn priority(member: &MemberView) -> u8 {
    if member.standing == Standing::Voter { 100 } else { 0 }
}

/// Derives Sentinel's events from the changes of the view.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    /// The last leader that was announced.
    leader: Option<(u16, Endpoint)>,
}

impl Announcer {
    /// Returns the channel and the message of each event.
    pub(crate) fn events(&mut self, name: &str, old: &View, new: &View) -> Vec<(&'static str, String)> {
        let address = |endpoint: &Endpoint| format!("{} {}", endpoint.host, endpoint.port);
        let mut events = Vec::new();
        let mut has_switched = false;
        if let Some(leader) = new.reachable_leader().filter(|leader| !leader.endpoint.host.is_empty()) {
            let previous = self.leader.replace((leader.node, leader.endpoint.clone()));
            has_switched = previous != self.leader;
            if has_switched {
                // A node that has just started does not know the previous leader.
                let from = previous.as_ref().map_or(&leader.endpoint, |(_, endpoint)| endpoint);
                events.push((
                    "+switch-master",
                    format!("{name} {} {}", address(from), address(&leader.endpoint)),
                ));
            }
        }
        let Some((leader, leader_at)) = &self.leader else { return events };
        let master = format!("{name} {}", address(leader_at));
        for member in &new.members {
            let is_leader = member.node == *leader;
            let subject = if is_leader {
                format!("master {master}")
            } else {
                format!("slave {} {} @ {master}", member.endpoint, address(&member.endpoint))
            };
            let was_reachable = old.member(member.node).map(|member| member.is_reachable);
            if !is_leader && (has_switched || was_reachable.is_none()) {
                events.push(("+slave", subject));
            } else if was_reachable == Some(!member.is_reachable) {
                events.push((if member.is_reachable { "-sdown" } else { "+sdown" }, subject));
            }
        }
        events
    }
}
