//! The clients of the replicated list, and a linearizability checker for their results.
//!
//! Each client sends one append or read at a time to any node, and retries until it gets an answer or gives up.

use super::list::ReplicatedList;
use core::time::Duration;
use machine::{CoreId, Instant, NodeId};
use sim::{Client, Simulation};

/// The number of attempts before a client gives up. An abandoned operation may or may not have taken effect.
const TRIES: u32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Append,
    Read,
}

/// An operation and its result.
#[derive(Clone, Copy, Debug)]
struct Operation {
    kind: Request,
    number: u64,
    began: Instant,
    /// The time of the answer, and the position or length that it reported.
    answered: Option<(Instant, u64)>,
}

struct ClientState {
    connection: Option<(Client, Instant)>,
    operation: Operation,
    tries: u32,
    next_node: NodeId,
}

/// All clients and the history of their operations.
pub(crate) struct Workload {
    clients: Vec<ClientState>,
    history: Vec<Operation>,
    next: u64,
    /// The longest list that any node has had.
    longest_list: Vec<u64>,
    pub(crate) answered: u64,
    /// How long a client waits for an answer before it retries on another node.
    pub(crate) timeout: Duration,
}

impl Workload {
    pub(crate) fn new(world: &mut Simulation<ReplicatedList>, clients: usize) -> Self {
        let mut workload = Self {
            clients: Vec::new(),
            history: Vec::new(),
            next: 1,
            longest_list: Vec::new(),
            answered: 0,
            timeout: Duration::from_millis(1500),
        };
        for _ in 0..clients {
            let operation = workload.new_operation(world);
            let nodes = u64::from(world.nodes());
            let next_node = NodeId(world.workload().below(nodes) as u16);
            workload.clients.push(ClientState { connection: None, operation, tries: 0, next_node });
        }
        workload
    }

    fn new_operation(&mut self, world: &mut Simulation<ReplicatedList>) -> Operation {
        let kind = if world.workload().below(3) == 0 { Request::Read } else { Request::Append };
        self.next += 1;
        Operation { kind, number: self.next, began: world.now(), answered: None }
    }

    /// Runs the simulation and the clients for `span`.
    pub(crate) fn run_for(&mut self, world: &mut Simulation<ReplicatedList>, span: Duration) {
        let until = world.now() + span;
        while world.now() < until {
            let pause = world.workload().between(1, 12);
            world.run_for(Duration::from_millis(pause));
            self.check_prefixes(world);
            for index in 0..self.clients.len() {
                self.poll_client(world, index);
            }
        }
    }

    /// Whether an append that began after `start` has been acknowledged.
    pub(crate) fn has_appended_since(&self, start: Instant) -> bool {
        self.history.iter().any(|it| it.kind == Request::Append && it.began > start && it.answered.is_some())
    }

    /// Checks that every node's list is consistent with the longest list seen so far.
    fn check_prefixes(&mut self, world: &Simulation<ReplicatedList>) {
        for node in (0..world.nodes()).map(NodeId).filter(|node| world.is_alive(*node)) {
            let names = &world.shard(node, CoreId(0)).names;
            if names.len() > self.longest_list.len() {
                assert_eq!(
                    names[..self.longest_list.len()],
                    self.longest_list,
                    "the list of {node:?} diverged"
                );
                self.longest_list.clone_from(names);
            } else if let Some(last) = names.last() {
                assert_eq!(*last, self.longest_list[names.len() - 1], "the list of {node:?} diverged");
            }
        }
    }

    fn poll_client(&mut self, world: &mut Simulation<ReplicatedList>, index: usize) {
        let now = world.now();
        let nodes = world.nodes();
        let Some((client, since)) = self.clients[index].connection else {
            return self.send_request(world, index);
        };
        // Leave an incomplete line in the buffer until the rest arrives.
        let is_whole = world.received(client).ends_with(b"\n");
        let received = if is_whole { world.take_received(client) } else { Vec::new() };
        let received = String::from_utf8(received).expect("responses are UTF-8");
        let operation = self.clients[index].operation;
        for line in received.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let verb = if operation.kind == Request::Append { "K" } else { "V" };
            match words[..] {
                [word, number, value] if word == verb && number == operation.number.to_string() => {
                    let value = value.parse().expect("a number");
                    self.clients[index].operation.answered = Some((now, value));
                    self.answered += 1;
                    return self.finish_operation(world, index);
                }
                // A late answer to an earlier operation.
                [_, _, _] => {}
                ["N", leader] => {
                    let other = world.workload().below(u64::from(nodes)) as u16;
                    self.clients[index].next_node = NodeId(leader.parse().unwrap_or(other));
                    return self.disconnect(world, index);
                }
                _ => panic!("unexpected response: {line}"),
            }
        }
        if world.is_closed(client) || now.since(since) > self.timeout {
            self.clients[index].next_node = NodeId(world.workload().below(u64::from(nodes)) as u16);
            self.disconnect(world, index);
        }
    }

    fn send_request(&mut self, world: &mut Simulation<ReplicatedList>, index: usize) {
        let ClientState { operation, next_node, tries, .. } = self.clients[index];
        if tries >= TRIES {
            return self.finish_operation(world, index);
        }
        self.clients[index].tries += 1;
        if !world.is_alive(next_node) {
            self.clients[index].next_node = NodeId((next_node.0 + 1) % world.nodes());
            return;
        }
        let client = world.connect(next_node, 0);
        let verb = if operation.kind == Request::Append { "A" } else { "R" };
        world.send(client, format!("{verb} {}\n", operation.number).as_bytes());
        self.clients[index].connection = Some((client, world.now()));
    }

    fn disconnect(&mut self, world: &mut Simulation<ReplicatedList>, index: usize) {
        if let Some((client, _)) = self.clients[index].connection.take()
            && world.is_open(client)
        {
            world.reset(client);
        }
    }

    fn finish_operation(&mut self, world: &mut Simulation<ReplicatedList>, index: usize) {
        self.disconnect(world, index);
        self.history.push(self.clients[index].operation);
        self.clients[index].operation = self.new_operation(world);
        self.clients[index].tries = 0;
    }

    /// Checks, after the faults have stopped, that all nodes converge and that the history is linearizable.
    pub(crate) fn verify(mut self, world: &mut Simulation<ReplicatedList>) {
        let so_far = self.answered;
        self.run_for(world, Duration::from_secs(3));
        assert!(self.answered > so_far, "without faults, a client must get an answer within three seconds");
        let nodes: Vec<NodeId> = (0..world.nodes()).map(NodeId).collect();
        let has_converged = |world: &Simulation<ReplicatedList>| {
            let names_of = |node: &NodeId| &world.shard(*node, CoreId(0)).names;
            let belongs = |node: &&NodeId| {
                let members = &world.shard(**node, CoreId(0)).members;
                members.voters.contains(node) || members.learners.contains(node)
            };
            let longest = nodes.iter().map(|node| names_of(node).len()).max();
            nodes.iter().filter(belongs).all(|node| Some(names_of(node).len()) == longest)
        };
        world.run_until(has_converged);
        self.check_prefixes(world);
        for node in nodes {
            let names = &world.shard(node, CoreId(0)).names;
            assert_eq!(names[..], self.longest_list[..names.len()], "the final list of {node:?} diverged");
        }
        self.check_answers();
    }

    fn check_answers(&self) {
        let position = |name: u64| {
            self.longest_list.iter().position(|known| *known == name).map(|position| position as u64)
        };
        // Map each answered operation to `(start, end, rank)`, where the rank is its position in the total order. An
        // append at position `n` has rank `2n + 1`, and a read of length `n` has rank `2n`.
        let mut done = Vec::new();
        for operation in &self.history {
            let Some((at, value)) = operation.answered else { continue };
            match operation.kind {
                Request::Append => {
                    let position = position(operation.number);
                    assert_eq!(position, Some(value), "{operation:?} is not at its acknowledged position");
                    done.push((operation.began, at, 2 * value + 1));
                }
                Request::Read => done.push((operation.began, at, 2 * value)),
            }
        }
        done.sort_unstable();
        let mut ends = done.clone();
        ends.sort_unstable_by_key(|(_, end, _)| *end);
        let mut ended = ends.iter().peekable();
        let mut min_rank = 0;
        for (began, end, rank) in done {
            while let Some((_, _, earlier)) = ended.next_if(|(_, end, _)| *end < began) {
                min_rank = min_rank.max(*earlier);
            }
            assert!(
                rank >= min_rank,
                "stale result: began {began:?}, answered {end:?}, has rank {rank} after rank {min_rank}"
            );
        }
    }
}
