//! Optimistic transactions. Each watches two lists, reads their lengths, and appends to one of them. If WATCH works, no list has grown in
//! between, so the sums of the lengths that the committed transactions have read are 0, 1, 2 and so on.

use super::caller::Caller;
use super::{Feature, is_refused};
use crate::model::Data;
use crate::replication::clients::read_list;
use crate::replication::cluster::Cluster;
use crate::resp::{Reply, Request};

const LISTS: [&str; 2] = ["watched-a", "watched-b"];

/// The next request of a transaction, or the one in flight.
#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Watch,
    /// Reads the length of a list. `sum` is the total length of the earlier lists.
    Read {
        list: usize,
        sum: usize,
    },
    Commit {
        sum: usize,
    },
}

#[derive(Debug)]
struct Attempt {
    sum: usize,
    /// `None` if no reply has arrived.
    is_committed: Option<bool>,
}

#[derive(Default)]
pub(super) struct Watchers {
    /// A request's note is the index that its attempt has if the request is the transaction.
    callers: [(Caller<usize>, Stage); 3],
    attempts: Vec<Attempt>,
}

impl Feature for Watchers {
    fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        for (caller, stage) in &mut self.callers {
            if let Some((index, reply)) = caller.receive(cluster) {
                let is_refused = is_refused(&reply);
                if let Stage::Commit { .. } = stage {
                    self.attempts[index].is_committed = Some(!is_refused && reply != Reply::Nil);
                    cluster.count(match reply {
                        Reply::Error(_) => "watch: refused",
                        Reply::Nil => "watch: aborted",
                        _ => "watch: committed",
                    });
                }
                *stage = match *stage {
                    // Keys may still be watched after an error, which a new connection rules out.
                    _ if is_refused => {
                        caller.disconnect(cluster);
                        Stage::Watch
                    }
                    Stage::Watch => Stage::Read { list: 0, sum: 0 },
                    Stage::Read { list: 0, .. } => Stage::Read { list: 1, sum: reply.number() as usize },
                    Stage::Read { sum, .. } => Stage::Commit { sum: sum + reply.number() as usize },
                    Stage::Commit { .. } => {
                        caller.maybe_disconnect(cluster);
                        Stage::Watch
                    }
                };
            }
            if !caller.is_connected() && !matches!(std::mem::take(stage), Stage::Watch) {
                cluster.count("watch: disconnected");
            }
            if !caller.is_due(cluster, 3 * sending_per_mille) {
                continue;
            }
            let index = self.attempts.len();
            let request = match *stage {
                Stage::Watch => Request::command(&format!("WATCH {}", LISTS.join(" "))),
                Stage::Read { list, .. } => Request::command(&format!("LLEN {}", LISTS[list])),
                Stage::Commit { sum } => {
                    self.attempts.push(Attempt { sum, is_committed: None });
                    Request::transaction(&[format!("RPUSH {} {index}", cluster.pick(&LISTS))])
                }
            };
            caller.send(cluster, request, index);
        }
    }

    fn is_busy(&self) -> bool {
        self.callers.iter().any(|(caller, _)| caller.is_busy())
    }

    fn check(&mut self, _: &mut Cluster<'_>, data: &Data) {
        let mut committed = LISTS.map(|list| read_list(data, list)).concat();
        for (index, attempt) in self.attempts.iter().enumerate() {
            let is_stored = committed.contains(&index);
            assert!(
                attempt.is_committed.is_none_or(|is_committed| is_committed == is_stored),
                "the lists contradict the reply to transaction {index}: {attempt:?}"
            );
        }
        committed.sort_by_key(|index| self.attempts[*index].sum);
        for (earlier, index) in committed.into_iter().enumerate() {
            let attempt = &self.attempts[index];
            assert_eq!(attempt.sum, earlier, "transaction {index} has missed a change of a watched key");
        }
    }
}
