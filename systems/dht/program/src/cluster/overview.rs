//! The status of a cluster with several shards, which combines the shard map with the status of each shard.

use super::nodes::Nodes;
use super::status::{COLUMNS, Status};
use super::{align, failed};
use crate::shard_map::{Shard, ShardMap};
use reactor::ExitError;
use serde_json::{Value, json};

pub(super) struct Overview {
    map: ShardMap,
    /// The status of each shard of the map, or the reason why none of its nodes has answered.
    statuses: Vec<Result<Status, ExitError>>,
}

impl Overview {
    /// Asks all shards concurrently, so that the timeouts of unreachable shards do not add up.
    pub(super) fn collect(nodes: &Nodes<'_>, map: ShardMap) -> Self {
        let statuses = std::thread::scope(|scope| {
            let ask = |shard| scope.spawn(move || nodes.of_shard(shard).status());
            let threads: Vec<_> = map.shards.iter().map(ask).collect();
            threads.into_iter().map(|thread| thread.join().expect("a request does not panic")).collect()
        });
        Self { map, statuses }
    }

    fn shards(&self) -> impl Iterator<Item = (&Shard, Option<&Status>)> {
        self.map.shards.iter().zip(self.statuses.iter().map(|status| status.as_ref().ok()))
    }

    /// Returns the names of the shards whose status is unknown or does not satisfy `property`.
    fn lacking(&self, property: impl Fn(&Status) -> bool) -> Vec<&str> {
        let lacking = self.shards().filter(|(_, status)| !status.is_some_and(&property));
        lacking.map(|(shard, _)| &*shard.name).collect()
    }

    pub(super) fn require_leaders(&self) -> Result<(), ExitError> {
        match &self.lacking(Status::has_leader)[..] {
            [] => Ok(()),
            names => {
                Err(failed(format!("no leader answers for {}: start a majority of the voters", list(names))))
            }
        }
    }

    fn recovering_shard(&self) -> Option<&str> {
        self.map.shards.iter().find(|shard| shard.recovering).map(|shard| &*shard.name)
    }

    /// Returns the reason why the cluster is not healthy.
    pub(super) fn problem(&self) -> Option<String> {
        if let Some(name) = self.recovering_shard() {
            return Some(format!("shard {name} was recovered, and waits for the other shards"));
        }
        let unhealthy = self.lacking(Status::is_healthy);
        if !unhealthy.is_empty() {
            return Some(format!(
                "a member is not up to date, or a failure cannot be survived, in {}",
                list(&unhealthy)
            ));
        }
        if let Some(shard) = self.map.shards.iter().find(|shard| shard.leader.is_none()) {
            return Some(format!("shard {} cannot reach the leader of shard {}", self.map.shard, shard.name));
        }
        self.map.operation.as_ref().map(|operation| format!("the {} is still running", operation.name()))
    }

    /// Returns how many more voter failures the weakest shard can survive, or `None` if some shard cannot accept writes now.
    fn tolerated_failures(&self) -> Option<usize> {
        self.shards()
            .map(|(shard, status)| status.filter(|_| !shard.recovering)?.tolerated_failures())
            .min()
            .flatten()
    }

    pub(super) fn table(&self) -> String {
        let mut rows = vec![["SHARD", "SLOTS"].into_iter().chain(COLUMNS).map(str::to_owned).collect()];
        for (shard, status) in self.shards() {
            let unknown = shard.members.iter().map(|member| {
                [&*member.node.to_string(), &member.address, "-", "unreachable", "-"].map(str::to_owned)
            });
            for cells in status.map_or_else(|| unknown.collect(), Status::rows) {
                rows.push([shard.name.clone(), shard.slots.to_string()].into_iter().chain(cells).collect());
            }
        }
        let ShardMap { epoch, coordinator, shards, .. } = &self.map;
        let heading =
            format!("Cluster of {} shards, epoch {epoch}, coordinated by shard {coordinator}", shards.len());
        [vec![heading, align(&rows)], self.notes(), vec![self.summary()]].concat().join("\n")
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (Shard { name, slots, drained, leader, .. }, status) in self.map.shards.iter().zip(&self.statuses)
        {
            let warnings = match status {
                Ok(status) if status.has_leader() && leader.is_none() => {
                    vec![format!("the leader has no link to shard {}", self.map.shard)]
                }
                Ok(status) => status.warnings(),
                Err(error) => vec![error.sentence.split(';').next().unwrap_or_default().to_owned()],
            };
            notes.extend(warnings.iter().map(|warning| format!("Warning for shard {name}: {warning}.")));
            if *slots == 0 && self.map.operation.is_none() {
                notes.push(if *drained {
                    format!("Shard {name} is drained. To remove it, run `dht cluster remove --shard {name}`.")
                } else {
                    format!("Shard {name} has no slots. To give it some, run `dht cluster rebalance`.")
                });
            }
        }
        if let Some(operation) = &self.map.operation {
            let state = if operation.cancelled { "being cancelled" } else { "running" };
            notes.push(format!(
                "The {} is {state}, and has moved {}.",
                operation.name(),
                operation.progress()
            ));
            notes.extend(self.map.obstacle().map(|obstacle| format!("It is waiting, because {obstacle}.")));
        }
        notes
    }

    fn summary(&self) -> String {
        if let Some(name) = self.recovering_shard() {
            return format!(
                "Shard {name} was recovered, and serves no keys until its slots are confirmed. Start or recover the other shards."
            );
        }
        let tolerated = self.tolerated_failures();
        let weakest = list(&self.lacking(|status| status.tolerated_failures() > tolerated));
        match tolerated {
            None if self.require_leaders().is_err() => {
                format!("The cluster cannot serve the keys of {}.", list(&self.lacking(Status::has_leader)))
            }
            None => format!("The cluster cannot accept writes in {weakest}."),
            Some(0) => format!("The cluster is serving, but {weakest} cannot survive a failure."),
            Some(1) => {
                "The cluster is serving, and survives the failure of any one node in each shard.".to_owned()
            }
            Some(count) => format!(
                "The cluster is serving, and survives the failure of any {count} nodes in each shard."
            ),
        }
    }

    pub(super) fn json(&self) -> Value {
        let mut json = json!(self.map);
        json["serving"] = self.tolerated_failures().is_some().into();
        json["healthy"] = self.problem().is_none().into();
        json["tolerated_failures"] = self.tolerated_failures().unwrap_or(0).into();
        for (index, status) in self.statuses.iter().enumerate() {
            let details = match status {
                Ok(status) => status.json(),
                Err(error) => json!({ "serving": false, "healthy": false, "error": error.sentence }),
            };
            for (field, value) in details.as_object().into_iter().flatten() {
                json["shards"][index][field] = value.clone();
            }
        }
        json
    }
}

fn list(names: &[&str]) -> String {
    format!("{} {}", if names.len() == 1 { "shard" } else { "shards" }, names.join(", "))
}
