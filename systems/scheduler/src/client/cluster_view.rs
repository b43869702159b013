//! The state that the client page shows: the jobs and nodes from the last poll, the submitted payloads that no node has listed as jobs yet,
//! and any error. A *payload* is a sample job that the page generates.

use super::payload::{self, Payload};
use crate::page;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The page stops waiting for an accepted job once it is missing from this many consecutive listings, because newer
/// jobs must then have pushed the job off the list. One listing is not enough, because it may have been made before the
/// job was accepted.
const LISTS_MAX: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct ClusterView {
    jobs: Value,
    pub(super) nodes: Value,
    problem: Option<String>,
    /// Payloads that were sent and are not yet among the jobs.
    pub(super) sent: Vec<Payload>,
    /// The jobs from this page that have no result yet, each with the number of consecutive listings from which the job
    /// was missing.
    pub(super) awaited: BTreeMap<String, u32>,
}

impl ClusterView {
    /// Whether any payload or job from this page is still pending.
    pub(super) fn is_waiting(&self) -> bool {
        !self.sent.is_empty() || !self.awaited.is_empty()
    }

    pub(super) fn on_refused(&mut self, payload: &Payload, status: u16) {
        self.problem = Some(format!("payload {} was refused with status {status}", payload.id()));
        self.sent.retain(|sent| sent.key != payload.key);
    }

    pub(super) fn on_no_answer(&mut self) {
        self.problem.get_or_insert_with(|| "no node answers".to_owned());
    }

    /// Parses a node's response. If it is an error, records the error and returns `None`.
    pub(super) fn on_answer(&mut self, status: u16, body: &[u8]) -> Option<Value> {
        match serde_json::from_slice::<Value>(body) {
            Ok(value) if status == 200 => {
                self.problem = None;
                return Some(value);
            }
            Ok(value) => self.problem = value["error"].as_str().map(str::to_owned),
            Err(_) => self.problem = Some(format!("a node answered {status}")),
        }
        None
    }

    /// Replaces the job list, and returns the IDs of the awaited jobs whose results have now arrived.
    pub(super) fn set_jobs(&mut self, jobs: Value) -> Vec<String> {
        let all = jobs["jobs"].as_array().map(Vec::as_slice).unwrap_or_default();
        let job = |id: &str| all.iter().find(|job| job["id"] == id);
        for (id, missing) in &mut self.awaited {
            *missing = if job(id).is_some() { 0 } else { *missing + 1 };
        }
        let gone: Vec<String> =
            self.awaited.extract_if(.., |_, missing| *missing >= LISTS_MAX).map(|(id, _)| id).collect();
        self.sent.retain(|sent| job(&sent.id()).is_none() && !gone.contains(&sent.id()));
        let has_result =
            |id: &String, _: &mut u32| job(id).is_some_and(|job| page::result_text(job) != "executing");
        let arrived = self.awaited.extract_if(.., has_result).map(|(id, _)| id).collect();
        self.jobs = jobs;
        arrived
    }

    /// Returns the payloads that are not listed yet, followed by the cluster's jobs.
    fn shown_jobs(&self) -> Value {
        let sent = self
            .sent
            .iter()
            .rev()
            .map(|payload| json!({"id": payload.id(), "name": payload::NAME, "state": "sending", "program": payload.program}));
        let known = self.jobs["jobs"].as_array().cloned().unwrap_or_default();
        json!({"jobs": sent.chain(known).collect::<Vec<Value>>(), "next": self.jobs["next"]})
    }

    fn summary(&self) -> String {
        let nodes = self.nodes["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
        let alive = nodes.iter().filter(|node| node["state"] == "alive").count();
        let leader = nodes.iter().find(|node| node["role"] == "leader").and_then(|node| node["id"].as_str());
        match (&self.problem, leader) {
            (Some(problem), _) => problem.clone(),
            (None, Some(leader)) => format!("{leader} leads, {alive} of {} nodes are alive", nodes.len()),
            (None, None) => format!("no leader; {alive} of {} nodes are alive", nodes.len()),
        }
    }

    /// Renders the page. `payload` is the payload that the user has created but not sent yet, if there is one.
    pub(super) fn page(&self, payload: Option<&Payload>) -> String {
        let id = payload.map(Payload::id);
        let payload = id.as_deref().zip(payload.map(|payload| payload.program.as_str()));
        page::client_page(payload, &self.shown_jobs(), &self.nodes, &self.summary())
    }

    pub(super) fn page_update(&self) -> page::Update {
        page::Update::new(
            &self.shown_jobs(),
            &self.nodes,
            &self.summary(),
            crate::page::Buttons::JobsAndNodes,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn stops_waiting_for_a_job_that_is_no_longer_listed() {
        let payload = Payload::generate(&mut Seed::new(1).stream("client"));
        let mut view = ClusterView::default();
        view.awaited.insert(payload.id(), 0);
        view.sent.push(payload);
        for list in 1..=LISTS_MAX {
            assert!(view.is_waiting(), "after {list} lists");
            view.set_jobs(json!({"jobs": []}));
        }
        assert!(!view.is_waiting());
    }
}
