//! Reports one short cycle for each strongly connected component of the dependency graph.

use super::anomalies::{Anomalies, AnomalyKind, Explanation};
use super::graph::{Dependency, Edge, Graph};
use super::transaction::Transaction;
use std::collections::{BTreeMap, VecDeque};

/// If a cycle has more steps than this, its explanation shows only this many.
const STEPS_SHOWN_MAX: usize = 8;

pub(super) fn report_cycles(graph: &Graph, history: &[Transaction], anomalies: &mut Anomalies) {
    for component in graph.cyclic_components() {
        anomalies.add(AnomalyKind::Cycle, history, || explain(&short_cycle(graph, history, &component)));
    }
}

/// Returns the shortest cycle through the edge that most likely shows the server's bug. An edge means that `from` must come before `to`, so
/// the chosen edge is the one whose `from` was sent the longest time after its `to`.
///
/// Besides transactions, the graph has a node for each time at which a transaction returned. A path through such nodes is
/// merged into one edge, so every edge in the result connects two transactions.
fn short_cycle(graph: &Graph, history: &[Transaction], component: &[u32]) -> Vec<Edge> {
    let inner_edges =
        |node| graph.edges_from(node).iter().filter(|edge| component.binary_search(&edge.to).is_ok());
    let is_transaction = |node: u32| (node as usize) < history.len();
    let called = |node: u32| i128::from(history[node as usize].called);
    let first = *component
        .iter()
        .flat_map(|node| inner_edges(*node))
        .filter(|edge| edge.dependency != Dependency::RealTime)
        .max_by_key(|edge| called(edge.from) - called(edge.to))
        .expect("real time alone has no cycle");

    // Search breadth-first. Nodes for return times go to the front of the queue, so that they add nothing to a path's length.
    let mut reached_by = BTreeMap::from([(first.to, first)]);
    let mut queue = VecDeque::from([first.to]);
    while !reached_by.contains_key(&first.from) {
        let node = queue.pop_front().expect("the component is strongly connected");
        let from = if is_transaction(node) { node } else { reached_by[&node].from };
        for edge in inner_edges(node) {
            reached_by.entry(edge.to).or_insert_with(|| {
                if is_transaction(edge.to) {
                    queue.push_back(edge.to)
                } else {
                    queue.push_front(edge.to)
                }
                Edge { from, ..*edge }
            });
        }
    }
    let previous = |edge: &Edge| (edge.to != first.to).then(|| reached_by[&edge.from]);
    let mut cycle: Vec<Edge> = std::iter::successors(Some(reached_by[&first.from]), previous).collect();
    cycle.reverse();
    cycle
}

fn explain(cycle: &[Edge]) -> Explanation {
    let shown = &cycle[..cycle.len().min(STEPS_SHOWN_MAX)];
    let describe = |&Edge { from, to, dependency }: &Edge| match dependency {
        Dependency::WriteWrite(key) => format!("T{from} appended to key {key} before T{to} did (ww)"),
        Dependency::WriteRead(key) => format!("T{from} appended to key {key} before T{to} read it (wr)"),
        Dependency::ReadWrite(key) => format!("T{from} read key {key} before T{to} appended to it (rw)"),
        Dependency::RealTime => format!("T{from} returned before T{to} was sent (real time)"),
    };
    let mut steps: Vec<String> = shown.iter().map(describe).collect();
    if cycle.len() > shown.len() {
        steps.push(format!("{} more steps lead back to T{}", cycle.len() - shown.len(), cycle[0].from));
    }
    (steps.join(", and "), shown.iter().map(|edge| edge.from).collect())
}
