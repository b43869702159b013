//! Loads, replaces, deletes and calls function libraries. Each library has one function, which returns the library's version.

use super::caller::Caller;
use super::register::{Access, Register, Version};
use super::{Feature, is_refused};
use crate::model::{Data, scripts};
use crate::replication::cluster::{Cluster, MS, for_clusters};
use crate::resp::{Bytes, Command, Connection, Reply, Request};
use core::assert_matches;
use dht::Standing;
use sim::Faults;

const LIBRARIES: usize = 3;

#[derive(Default)]
pub(super) struct Functions {
    libraries: [Register; LIBRARIES],
    callers: [Caller<Access>; 2],
}

fn load(library: usize, version: usize) -> Request {
    let function = format!(
        "function_name='f{library}', flags={{'no-writes'}}, callback=function() return {version} end"
    );
    let mut command = Command::new("FUNCTION LOAD REPLACE");
    command.0.push(Bytes::new(format!("#!lua name=l{library}\nredis.register_function{{{function}}}")));
    Request::Command(command)
}

fn is_not_found(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.ends_with("not found"))
}

/// Returns the version that a call has found, or `None` if the call was refused.
fn version_in(reply: &Reply) -> Option<Version> {
    if is_not_found(reply) { Some(None) } else { (!is_refused(reply)).then(|| Some(reply.number() as usize)) }
}

impl Functions {
    /// Also loads the library with which the other clients run transactions.
    pub(super) fn new(cluster: &mut Cluster<'_>) -> Self {
        let mut caller = Caller::default();
        cluster.run_until("the library is loaded", |cluster| {
            if !caller.is_busy() {
                caller.send(cluster, Request::Command(scripts::load_function()), ());
            }
            caller.receive(cluster).is_some_and(|((), reply)| !is_refused(&reply))
        });
        caller.disconnect(cluster);
        Self::default()
    }
}

impl Feature for Functions {
    fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        let now = cluster.sim.now();
        for caller in &mut self.callers {
            match caller.receive(cluster) {
                // A deletion that finds no library is checked like any other, because there is no library after it.
                Some((Access::Write { register, index }, reply)) => self.libraries[register].end_write(
                    index,
                    !is_not_found(&reply) && is_refused(&reply),
                    now,
                ),
                Some((Access::Read { register, began }, reply)) => {
                    if let Some(version) = version_in(&reply) {
                        cluster.count(if version.is_some() {
                            "functions: called"
                        } else {
                            "functions: not found"
                        });
                        self.libraries[register].add_read(version, began, now);
                    }
                }
                None => {}
            }
            if !caller.is_due(cluster, sending_per_mille) {
                continue;
            }
            caller.maybe_disconnect(cluster);
            let register = cluster.rng.below(LIBRARIES as u64) as usize;
            // Libraries with higher numbers change less often, so that some nodes get them only from a snapshot.
            if cluster.rng.below(2 << (2 * register)) == 0 {
                let is_removal = cluster.rng.below(4) == 0;
                let index = self.libraries[register].begin_write(is_removal, now);
                let request = match is_removal {
                    true => Request::command(&format!("FUNCTION DELETE l{register}")),
                    false => load(register, index),
                };
                caller.send(cluster, request, Access::Write { register, index });
            } else {
                let request = format!("{} f{register} 0", cluster.pick(&["FCALL", "FCALL_RO"]));
                caller.send(cluster, Request::command(&request), Access::Read { register, began: now });
            }
        }
    }

    fn is_busy(&self) -> bool {
        self.callers.iter().any(Caller::is_busy)
    }

    /// Only a leader runs functions, so each voter is made the leader in turn.
    fn check(&mut self, cluster: &mut Cluster<'_>, _: &Data) {
        for host in cluster.members() {
            let view = cluster.view(host);
            if !view
                .members
                .iter()
                .any(|member| member.node == view.node && member.standing == Standing::Voter)
            {
                continue;
            }
            cluster.run_until("the voter is the leader", |cluster| {
                cluster.ask(host, &format!("REPLICATION TRANSFER {}", view.node));
                cluster.run_for(20 * MS);
                cluster.leader() == Some(host)
            });
            for (number, library) in self.libraries.iter_mut().enumerate() {
                cluster.run_until("the function has been called", |cluster| {
                    let began = cluster.sim.now();
                    let version = version_in(&cluster.ask(host, &format!("FCALL f{number} 0")));
                    version.map(|version| library.add_read(version, began, cluster.sim.now())).is_some()
                });
            }
        }
        for (number, library) in self.libraries.iter().enumerate() {
            library.check(&format!("library {number}"), false);
        }
    }
}

#[test]
fn a_call_does_not_reveal_an_uncommitted_library() {
    for_clusters(4, Faults::none(), |cluster| {
        cluster.form(3);
        let (leader, _) = cluster.roles();
        assert!(is_not_found(&cluster.ask(leader, "FCALL f0 0")));
        cluster.isolate(leader);
        Connection::to(cluster.sim, leader).send(cluster.sim, &[load(0, 1)]);
        cluster.tick();
        let reply = cluster.ask(leader, "FCALL f0 0");
        assert_matches!(reply, Reply::Error(_), "the call has returned {reply:?}");
    });
}
