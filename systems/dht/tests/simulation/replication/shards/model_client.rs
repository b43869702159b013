//! A client that sends commands of all types for one slot, one request at a time, and compares each reply with that of the reference model
//! in `crate::model`.
//!
//! A request without a reply may take effect at any later time. If a reply does not arrive, the client therefore abandons its keys and
//! continues with new keys. The abandoned keys must end in one of two known states: with or without the effect of that request.

use crate::dump::differences;
use crate::model::{Data, Model};
use crate::replication::clients::{TIMEOUT, is_refusal};
use crate::replication::cluster::Cluster;
use crate::resp::{Connection, Reply, Request};
use crate::workload::Workload;
use machine::{Instant, NodeId, Seed};

pub(super) struct ModelClient {
    tag: String,
    keys: Keys,
    /// The abandoned sets of keys. Each set is paired with the data that its keys would hold if the unanswered request was executed.
    abandoned: Vec<(Keys, Data)>,
    connection: Option<Connection>,
    pending: Option<(Request, Instant)>,
}

struct Keys {
    prefix: String,
    workload: Workload,
    model: Model,
}

impl Keys {
    fn new(tag: &str, number: usize, cluster: &mut Cluster<'_>) -> Self {
        let prefix = format!("{tag}model{number}:");
        let now_ms = cluster.sim.now_on(NodeId(0)).wall.millis() as i64;
        let rng = Seed::new(cluster.rng.next_u64()).stream("commands");
        Self {
            workload: Workload::private(rng, "", 1, now_ms).with_prefix(&prefix),
            model: Model::new(now_ms),
            prefix,
        }
    }

    fn check(&self, all: &Data, alternative: Option<&Data>) {
        let mut found = Data::default();
        for (own, database) in found.iter_mut().zip(all) {
            for key in database.keys().filter(|key| key.starts_with(self.prefix.as_bytes())) {
                own.insert(key, database.get(key).expect("the key is listed").clone());
            }
        }
        let differences = differences(&self.model.data, &found);
        assert!(
            differences.is_empty() || alternative == Some(&found),
            "{} differs from the model:\n{}",
            self.prefix,
            differences.join("\n")
        );
    }
}

impl ModelClient {
    pub(super) fn new(tag: &str, cluster: &mut Cluster<'_>) -> Self {
        Self {
            tag: tag.to_owned(),
            keys: Keys::new(tag, 0, cluster),
            abandoned: Vec::new(),
            connection: None,
            pending: None,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        self.receive(cluster);
        if !self.is_idle() || !cluster.rng.chance_per_mille(sending_per_mille) {
            return;
        }
        let workload = &mut self.keys.workload;
        let request = match cluster.rng.below(3) {
            0 => Request::Transaction((0..3).map(|_| workload.keyed_command()).collect()),
            _ => Request::Command(workload.keyed_command()),
        };
        self.connection.take_if(|connection| cluster.sim.is_closed(connection.client));
        let host = cluster.pick(&cluster.members());
        let connection = self.connection.get_or_insert_with(|| Connection::to(cluster.sim, host));
        connection.send(cluster.sim, std::slice::from_ref(&request));
        self.pending = Some((request, cluster.sim.now()));
    }

    fn receive(&mut self, cluster: &mut Cluster<'_>) {
        let (Some(connection), Some((request, sent))) = (&mut self.connection, &self.pending) else { return };
        match connection.poll(cluster.sim, request) {
            Some(Reply::Error(error)) if is_refusal(&error) => {}
            Some(reply) => {
                let expected = self.keys.model.execute(0, request, false);
                assert!(expected.allows(&reply), "{request:?} got {reply:?} instead of {expected:?}");
                cluster.count("requests: compared with the model");
            }
            None if cluster.sim.is_closed(connection.client) || *sent + TIMEOUT < cluster.sim.now() => {
                cluster.sim.reset(connection.client);
                self.connection = None;
                let mut executed = self.keys.model.clone();
                executed.execute(0, request, false);
                let next = Keys::new(&self.tag, self.abandoned.len() + 1, cluster);
                self.abandoned.push((std::mem::replace(&mut self.keys, next), executed.data));
            }
            None => return,
        }
        self.pending = None;
    }

    /// Compares the final data of the cluster with the models.
    pub(super) fn check(&self, data: &Data) {
        self.keys.check(data, None);
        self.abandoned.iter().for_each(|(keys, executed)| keys.check(data, Some(executed)));
    }
}
