//! Adds replicas to the rotation, which is the set of replicas that get requests. The replicas of one `/add` request (an *addition*) join
//! together or not at all. The initial replicas join one by one.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry, taken_names};
use crate::control::{self, ControlError, ReplicaSelection, Requester};
use crate::message::{Endpoint, ReplicaChange};
use machine::{Address, Instant, Now};
use std::time::Duration;

/// With the hash ring of `Algorithm::Slots512`, the initial replicas join in order, because a replica's share of the ring depends on the
/// order. A ready replica waits at most this long for the replicas before it, because one of them may hang. The built-in demo replicas
/// (`balancer replica`) start well within this time.
const ORDER_TIMEOUT: Duration = Duration::from_secs(2);

impl ReplicaRegistry {
    pub(super) fn add(
        &mut self,
        requester: Requester,
        selection: ReplicaSelection,
        now: Now,
    ) -> Result<(), ControlError> {
        if self.is_static() {
            return self.add_static(requester, &selection, now.at);
        }
        let slots_left = self.slots_left();
        let taken = taken_names(&self.replicas);
        let hostnames = control::names_to_add(selection, &taken, slots_left, now.wall, &mut self.names)?;
        let number = self.begin_addition(requester);
        for name in &hostnames {
            self.insert(name, Some(number), now.at);
        }
        self.tick(now.at);
        Ok(())
    }

    /// Registers an addition and returns its number. The `/add` request is answered when all replicas of the addition are
    /// healthy.
    pub(super) fn begin_addition(&mut self, requester: Requester) -> u32 {
        let number = self.next_addition;
        self.next_addition += 1;
        self.additions.insert(number, requester);
        number
    }

    pub(super) fn on_started(&mut self, index: usize, now: Instant) {
        let replica = &mut self.replicas[index];
        match replica.addition {
            None => {
                replica.failed_starts = 0;
                if replica.joins_in_order {
                    replica.enter(ReplicaState::Ready, now);
                    self.join_in_order(now);
                } else {
                    self.join(index, now);
                }
            }
            Some(number) => {
                replica.enter(ReplicaState::Ready, now);
                let mut all = self.replicas.iter().filter(|other| other.addition == Some(number));
                if all.all(|other| other.state == ReplicaState::Ready) {
                    self.complete_addition(number, now);
                }
            }
        }
    }

    /// Lets ready replicas join in order. If an earlier replica is not ready, a ready replica waits for it, but for no
    /// longer than [`ORDER_TIMEOUT`].
    pub(super) fn join_in_order(&mut self, now: Instant) {
        let mut must_wait = false;
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            if !replica.joins_in_order || replica.is_leaving {
                continue;
            }
            if replica.state == ReplicaState::Ready && (!must_wait || order_deadline(replica) <= now) {
                replica.joins_in_order = false;
                self.join(index, now);
            } else {
                must_wait = true;
            }
        }
    }

    /// Lets later replicas join without waiting for this replica, which failed to start or is being removed.
    pub(super) fn skip_in_order(&mut self, index: usize, now: Instant) {
        if core::mem::take(&mut self.replicas[index].joins_in_order) {
            self.join_in_order(now);
        }
    }

    fn complete_addition(&mut self, number: u32, now: Instant) {
        for index in 0..self.replicas.len() {
            if self.replicas[index].addition == Some(number) {
                self.replicas[index].addition = None;
                self.join(index, now);
            }
        }
        if let Some(requester) = self.additions.remove(&number) {
            self.respond_with_list(requester);
        }
    }

    fn join(&mut self, index: usize, now: Instant) {
        let is_first = !self.replicas.iter().any(|replica| replica.state.is_serving());
        let replica = &mut self.replicas[index];
        let is_warm = is_first || replica.is_initial;
        replica.enter(ReplicaState::Healthy, now);
        self.send_join(index, is_warm);
    }

    pub(super) fn send_join(&mut self, index: usize, is_warm: bool) {
        let replica = &self.replicas[index];
        let endpoint = Endpoint {
            address: replica.reached_at().expect("a replica that has passed a health check has an address"),
            server_name: self.tls_of(replica.instance).map(|tls| tls.server_name),
            is_http2: self.has_http2,
        };
        let change = ReplicaChange::Join { name: replica.name.to_string(), endpoint, is_warm };
        self.actions.push(Action::SendChange(replica.instance, change));
    }

    /// Rolls back an addition because one of its replicas failed to start. The error response to `/add` contains that
    /// replica's name and the reason.
    pub(super) fn cancel_addition(&mut self, number: u32, failed: usize, why: &str, now: Instant) {
        let name = self.replicas[failed].name.clone();
        let of_addition = self.replicas.iter().filter(|replica| replica.addition == Some(number));
        let addresses: Vec<Address> = of_addition.filter_map(|replica| replica.written.clone()).collect();
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            let is_new = replica.addition == Some(number);
            // An added host name may have resolved to several addresses. The replicas at all of those addresses are removed.
            let is_further = addresses.iter().any(|written| replica.is_at(written));
            let is_configured = replica
                .written
                .as_ref()
                .is_some_and(|written| self.config.replicas.driver.has_address(written));
            if is_new {
                replica.addition = None;
            }
            if !is_configured && (is_new || is_further) {
                self.drain(index, now);
            } else if is_new {
                // While the addition was in progress, a reload added the same address to the configuration. The replica is
                // therefore not removed, and is checked until it is healthy.
                self.stop(index, now);
            }
        }
        if let Some(requester) = self.additions.remove(&number) {
            let message = format!("Server `{name}` did not start: it {why}");
            self.actions.push(Action::Respond(requester, 400, control::error_body(&message)));
        }
    }
}

/// Returns the time at which a ready replica stops waiting for its predecessors.
pub(super) fn order_deadline(replica: &Replica) -> Instant {
    replica.since + ORDER_TIMEOUT
}
