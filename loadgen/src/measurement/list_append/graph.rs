//! The graph of ordering constraints between transactions, and its strongly connected components.
//!
//! If transaction A returned before transaction B was called, A must come before B. One edge for each such pair would need quadratic space.
//! Instead, the graph has an extra node for each return time, and these nodes form a chain in time order. Each acknowledged transaction has
//! an edge to its own return time. Each transaction also has an edge from the last return time before its call.

use super::transaction::Transaction;

/// The reason why one node must come before another. The number identifies the key that causes the dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    /// The second transaction appended after the first.
    WriteWrite(u32),
    /// The second transaction read an append of the first.
    WriteRead(u32),
    /// The first transaction read the key and did not see a value that the second transaction appended.
    ReadWrite(u32),
    /// The order follows from real time. One or both of the nodes are return times.
    RealTime,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) dependency: Dependency,
}

/// The dependency graph. A transaction's node number is its index in the history. The nodes with higher numbers are return times.
pub(super) struct Graph {
    /// The edges, sorted by `from`.
    edges: Vec<Edge>,
    /// For each node, the index of its first edge in `edges`. One extra element at the end holds the total number of edges.
    starts: Vec<usize>,
}

impl Graph {
    /// Builds the graph from the dependencies in `edges` and the real-time order of `history`.
    pub(super) fn new(history: &[Transaction], mut edges: Vec<Edge>) -> Self {
        let acknowledged = (0..).zip(history).filter(|(_, transaction)| transaction.is_acknowledged());
        let mut returns: Vec<(u64, u32)> =
            acknowledged.map(|(index, transaction)| (transaction.returned, index)).collect();
        returns.sort_unstable();
        let time_node = |rank: usize| (history.len() + rank) as u32;
        let mut add = |from, to| edges.push(Edge { from, to, dependency: Dependency::RealTime });
        for (rank, &(_, index)) in returns.iter().enumerate() {
            add(index, time_node(rank));
            if rank > 0 {
                add(time_node(rank - 1), time_node(rank));
            }
        }
        for (index, transaction) in (0..).zip(history) {
            let earlier = returns.partition_point(|(returned, _)| *returned < transaction.called);
            if earlier > 0 {
                add(time_node(earlier - 1), index);
            }
        }
        edges.sort_unstable_by_key(|edge| edge.from);
        let mut starts = vec![0; history.len() + returns.len() + 1];
        edges.iter().for_each(|edge| starts[edge.from as usize + 1] += 1);
        (1..starts.len()).for_each(|node| starts[node] += starts[node - 1]);
        Self { edges, starts }
    }

    pub(super) fn edges_from(&self, node: u32) -> &[Edge] {
        &self.edges[self.starts[node as usize]..self.starts[node as usize + 1]]
    }

    /// Returns the strongly connected components that have more than one node, each sorted. This is Tarjan's algorithm
    /// with an explicit stack, because a path can have millions of nodes.
    pub(super) fn cyclic_components(&self) -> Vec<Vec<u32>> {
        const UNVISITED: u32 = 0;
        const FINISHED: u32 = u32::MAX;
        // `open` is the stack of visited nodes whose component is not complete yet. For each node in `open`, `lowest` holds the lowest
        // position in `open` that the node is known to reach. Positions start at 1.
        let mut lowest = vec![UNVISITED; self.starts.len() - 1];
        let (mut open, mut path, mut components) = (Vec::new(), Vec::new(), Vec::new());
        for root in 0..lowest.len() as u32 {
            let mut entering = (lowest[root as usize] == UNVISITED).then_some(root);
            loop {
                if let Some(node) = entering.take() {
                    open.push(node);
                    lowest[node as usize] = open.len() as u32;
                    path.push((node, open.len() as u32, self.edges_from(node)));
                }
                let Some((node, position, remaining)) = path.last_mut() else { break };
                match remaining.first() {
                    // The edge stays in `remaining`, so that the next match arm handles it when the search returns from `edge.to`.
                    Some(edge) if lowest[edge.to as usize] == UNVISITED => entering = Some(edge.to),
                    Some(edge) => {
                        lowest[*node as usize] = lowest[*node as usize].min(lowest[edge.to as usize]);
                        *remaining = &remaining[1..];
                    }
                    None => {
                        if lowest[*node as usize] == *position {
                            let members = open.drain(*position as usize - 1..);
                            members.as_slice().iter().for_each(|member| lowest[*member as usize] = FINISHED);
                            if members.len() > 1 {
                                components.push(members.collect::<Vec<_>>());
                            }
                        }
                        path.pop();
                    }
                }
            }
        }
        components.iter_mut().for_each(|component| component.sort_unstable());
        components.sort_unstable();
        components
    }
}
