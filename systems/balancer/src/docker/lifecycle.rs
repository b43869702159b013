//! Advances a container's lifecycle when a call to the Docker Engine completes or fails.

use super::api_call::{ApiVersion, Call, last_log_line};
use super::{ContainerEvent, EARLY_EXIT, Engine, NewContainer, Setup, Step};
use crate::message::Context;
use crate::replica_id::ReplicaInstance;
use machine::{Address, ConnId};
use serde_json::Value;
use std::net::SocketAddr;

impl Engine {
    pub(super) fn on_failure(&mut self, conn: ConnId, why: &str, cx: &mut impl Context) {
        let Some(call) = self.calls.remove(&conn) else { return };
        cx.abort(conn);
        match call.step {
            Step::GetVersion | Step::CreateNetwork | Step::ListLeftovers => {
                self.setup_error = Some(why.to_owned());
                self.end_setup_call(cx);
            }
            Step::RemoveLeftover => self.end_setup_call(cx),
            Step::WatchEvents => self.on_events_ended(cx.clocks()),
            Step::FollowOutput(lines) => lines.finish(self.output.as_ref()),
            Step::ReadLog(id, how) => self.events.push(ContainerEvent::Died(id, how)),
            Step::Create(NewContainer { replica, .. })
            | Step::InspectConflict(NewContainer { replica, .. })
            | Step::RemoveConflict(NewContainer { replica, .. }) => self.report_failed_start(replica, why),
            Step::Start(NewContainer { replica, .. }, id)
            | Step::Inspect(NewContainer { replica, .. }, id) => {
                self.remove_failed(replica, &id, why, cx);
            }
            Step::ReadStartLog(replica, id, how) => self.remove_failed(replica, &id, &how, cx),
            Step::RemoveFailed(replica, why) => self.report_failed_start(replica, &why),
            Step::Stop(replica, id, _) => self.delete(Step::Remove(replica), &id, cx),
            Step::Remove(replica) => self.events.push(ContainerEvent::Removed(replica)),
        }
    }

    pub(super) fn on_response(&mut self, call: Call<Step>, cx: &mut impl Context) {
        let is_success = call.is_success();
        match &call.step {
            Step::GetVersion => {
                self.version = Some(ApiVersion::to_use(&call.json()));
                self.continue_setup(cx);
            }
            // Status 409 means that the network already exists.
            Step::CreateNetwork if !is_success && call.decoder.response.status != 409 => {
                self.setup_error =
                    Some(format!("there is no network {}: {}", self.config.network, call.error()));
                self.end_setup_call(cx);
            }
            Step::CreateNetwork | Step::RemoveLeftover => self.end_setup_call(cx),
            Step::ListLeftovers => self.remove_leftovers(&call.json(), cx),
            Step::WatchEvents => self.on_events_ended(cx.clocks()),
            Step::FollowOutput(lines) => lines.finish(self.output.as_ref()),
            Step::ReadLog(id, how) => {
                let how = with_last_log_line(how, &call.decoder.response.body);
                self.events.push(ContainerEvent::Died(id.clone(), how));
            }
            Step::Create(container) => self.on_created(container, &call, cx),
            Step::InspectConflict(container) => self.on_name_conflict(container, &call, cx),
            // The status of the removal is not checked. If the removal failed, the create call below fails too and
            // reports an error.
            Step::RemoveConflict(container) => {
                self.create(NewContainer { is_name_cleared: true, ..container.clone() }, cx);
            }
            Step::Start(container, id) if is_success => {
                self.follow_output(&container.name, id, "all", cx);
                self.started.insert(id.clone(), cx.now());
                let path = format!("/containers/{id}/json");
                self.call(Step::Inspect(container.clone(), id.clone()), "GET", &path, None, cx);
            }
            Step::Start(NewContainer { replica, .. }, id) => {
                let why = format!("could not be started: {}", call.error());
                self.remove_failed(*replica, id, &why, cx);
            }
            Step::Inspect(container, id) => self.on_inspected(container, id, &call.json(), cx),
            Step::ReadStartLog(replica, id, how) => {
                self.remove_failed(*replica, id, &with_last_log_line(how, &call.decoder.response.body), cx);
            }
            Step::RemoveFailed(replica, why) => self.report_failed_start(*replica, why),
            Step::Stop(replica, id, killed_at) => {
                self.killed.extend((is_success && cx.now() >= *killed_at).then_some(*replica));
                self.delete(Step::Remove(*replica), id, cx);
            }
            Step::Remove(replica) => self.events.push(ContainerEvent::Removed(*replica)),
        }
    }

    fn remove_leftovers(&mut self, response: &Value, cx: &mut impl Context) {
        let mut ids = Vec::new();
        for container in response.as_array().into_iter().flatten() {
            let Some(id) = container["Id"].as_str().filter(|id| is_id(id)) else { continue };
            if self.adopted.iter().any(|adopted| **adopted == *id) {
                let name = container["Names"][0].as_str().unwrap_or(id).trim_start_matches('/');
                // Request only new output, because the previous balancer process has already logged the earlier lines.
                self.follow_output(name, id, "0", cx);
            } else {
                ids.push(id);
            }
        }
        if let Setup::Pending(calls) = &mut self.setup {
            *calls += ids.len();
        }
        for id in ids {
            self.delete(Step::RemoveLeftover, id, cx);
        }
        self.end_setup_call(cx);
    }

    fn on_created(&mut self, container: &NewContainer, call: &Call<Step>, cx: &mut impl Context) {
        if call.decoder.response.status == 409 && !container.is_name_cleared {
            let path = format!("/containers/{}/json", container.name);
            return self.call(Step::InspectConflict(container.clone()), "GET", &path, None, cx);
        }
        match call.json()["Id"].as_str().filter(|id| call.is_success() && is_id(id)) {
            Some(id) => {
                let path = format!("/containers/{id}/start");
                self.call(Step::Start(container.clone(), id.into()), "POST", &path, None, cx);
            }
            None => {
                self.report_failed_start(container.replica, &format!("has no container: {}", call.error()));
            }
        }
    }

    /// Handles a name conflict. The existing container is removed only if it has the label that the balancer puts on its own containers.
    fn on_name_conflict(&mut self, container: &NewContainer, call: &Call<Step>, cx: &mut impl Context) {
        let response = call.json();
        let label = response["Config"]["Labels"][&*self.config.label].as_str();
        let is_ours = label == Some(&*self.config.network);
        match response["Id"].as_str().filter(|id| call.is_success() && is_id(id)) {
            Some(id) if is_ours => self.delete(Step::RemoveConflict(container.clone()), id, cx),
            Some(_) => {
                let why = format!(
                    "has no container: the name {} is taken by a container that does not belong to network {}",
                    container.name, self.config.network
                );
                self.report_failed_start(container.replica, &why);
            }
            // The conflicting container was removed in the meantime.
            None => self.create(NewContainer { is_name_cleared: true, ..container.clone() }, cx),
        }
    }

    fn on_inspected(&mut self, container: &NewContainer, id: &str, response: &Value, cx: &mut impl Context) {
        let replica = container.replica;
        let state = &response["State"];
        if state["Running"].as_bool() == Some(false) {
            self.started.remove(id);
            let how = exit_reason(state["ExitCode"].as_i64().map(|code| code.to_string()).as_deref());
            return self.read_log(Step::ReadStartLog(replica, id.into(), how), id, cx);
        }
        let network = &response["NetworkSettings"]["Networks"][&*self.config.network];
        match network["IPAddress"].as_str().and_then(|ip| ip.parse().ok()) {
            Some(ip) => {
                let address = Address::Ip(SocketAddr::new(ip, container.template.docker.port));
                self.events.push(ContainerEvent::Started(replica, Ok((id.into(), address))));
            }
            None => {
                let why = format!("has no address in network {}", self.config.network);
                self.remove_failed(replica, id, &why, cx);
            }
        }
    }

    /// Removes a container that failed to start. The failure is reported after the removal.
    fn remove_failed(&mut self, replica: ReplicaInstance, id: &str, why: &str, cx: &mut impl Context) {
        self.started.remove(id);
        self.delete(Step::RemoveFailed(replica, why.to_owned()), id, cx);
    }

    pub(super) fn report_failed_start(&mut self, replica: ReplicaInstance, why: &str) {
        self.events.push(ContainerEvent::Started(replica, Err(why.to_owned())));
    }

    pub(super) fn on_deaths(&mut self, events: &[Value], cx: &mut impl Context) {
        for event in events {
            let Some(id) = event["Actor"]["ID"].as_str().filter(|id| is_id(id)) else { continue };
            let how = exit_reason(event["Actor"]["Attributes"]["exitCode"].as_str());
            match self.started.remove(id) {
                Some(since) if cx.now().since(since) < EARLY_EXIT => {
                    self.read_log(Step::ReadLog(id.into(), how), id, cx);
                }
                Some(_) | None => self.events.push(ContainerEvent::Died(id.into(), how)),
            }
        }
    }
}

/// Whether `id` is a hexadecimal container id, and therefore safe to use in a path.
fn is_id(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Describes a container's exit, given the status that the engine reports.
fn exit_reason(status: Option<&str>) -> String {
    status.map_or_else(|| "ended".to_owned(), |status| format!("exited with status {status}"))
}

fn with_last_log_line(how: &str, log: &[u8]) -> String {
    match last_log_line(log) {
        Some(line) => format!("{how}; its last output was: {line}"),
        None => how.to_owned(),
    }
}
