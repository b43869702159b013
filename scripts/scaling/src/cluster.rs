//! Starts and stops the servers for one step of a scenario, and injects faults into the nodes. A step is one measurement with a given
//! cluster size.

use super::machine::{Machine, RunningProgram, words};
use super::programs::{Layout, metrics};
use super::scenario::{NodeEvent, Target};
use super::shards;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The timeout for a server to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The servers of a step.
pub(super) struct Cluster<'a> {
    pub(super) layout: Layout<'a>,
    /// The servers, in the order of `layout.machines()`. A server that has ended or has not yet joined is `None`.
    servers: Vec<Option<RunningProgram>>,
    /// The nodes that have been cut off from the network at some point during this step.
    cut: Vec<usize>,
    /// For each shard, the node that was hit by the latest fault aimed at the shard's leader. A later event such as a restart applies to
    /// that node, even if another node has become the leader since.
    former_leaders: BTreeMap<usize, usize>,
}

impl<'a> Cluster<'a> {
    /// Starts the initial servers with empty data directories, and waits until the cluster is serving.
    pub(super) fn start(
        layout: Layout<'a>,
        clients: &[Box<dyn Machine>],
        folder: &Path,
    ) -> Result<Self, String> {
        if let Some(list) = layout.node_list() {
            let file = folder.join("nodes.json");
            fs::write(&file, list).map_err(|error| format!("{}: {error}", file.display()))?;
            layout.nodes.iter().chain(clients).try_for_each(|machine| machine.copy(&file, "nodes.json"))?;
        }
        let servers = layout.machines().map(|_| None).collect();
        let mut new = Self { layout, servers, cut: Vec::new(), former_leaders: BTreeMap::new() };
        for (number, machine) in layout.machines().enumerate() {
            machine.run(&words("rm -rf data node.log"), READY_TIMEOUT)?;
            if !(layout.size.nodes..layout.nodes.len()).contains(&number) {
                new.start_server(number)?;
            }
        }
        // Check in reverse order, because the last server may be the balancer or the faas service. If that server failed to start, the
        // nodes may wait for it forever.
        (0..new.servers.len()).rev().try_for_each(|number| new.await_ready(number))?;
        let serving = layout.await_serving().and_then(|()| shards::form(layout));
        // If a server has exited, report its error in preference to `serving`. The other servers' errors would only show that they could
        // not reach it.
        new.servers.iter_mut().flatten().try_for_each(RunningProgram::check)?;
        serving.map(|()| new)
    }

    /// Starts a server without waiting for it to become ready.
    pub(super) fn start_server(&mut self, number: usize) -> Result<(), String> {
        let machine = self.layout.machines().nth(number).expect("every server should have a machine");
        self.servers[number] = Some(machine.start(&self.layout.command(number), "node.log")?);
        Ok(())
    }

    fn await_ready(&mut self, number: usize) -> Result<(), String> {
        let server = self.servers[number].as_mut().filter(|_| self.layout.prints_ready(number));
        server.map_or(Ok(()), |server| server.line("READY ", READY_TIMEOUT).map(drop))
    }

    /// Returns the node to which an event applies.
    pub(super) fn select(&mut self, what: NodeEvent, target: Target) -> Result<usize, String> {
        match target {
            Target::Node(node) => Ok(node),
            Target::LeaderOf(shard) => {
                if what.is_fault() {
                    self.former_leaders.insert(shard, shards::leader(self.layout, shard)?);
                }
                Ok(self.former_leaders[&shard])
            }
        }
    }

    /// Applies an event to the selected node and returns a description of it.
    pub(super) fn apply(&mut self, what: NodeEvent, target: Target, node: usize) -> Result<String, String> {
        const RUNNING: &str = "a valid scenario sends signals only to running nodes";
        let machine = &self.layout.nodes[node];
        let server = &mut self.servers[node];
        let done = match what {
            NodeEvent::Kill => server.take().expect(RUNNING).end_with("KILL").map(|()| "killed")?,
            NodeEvent::Terminate => server.take().expect(RUNNING).end_with("TERM").map(|()| "terminated")?,
            NodeEvent::Stop => server.as_mut().expect(RUNNING).signal("STOP").map(|()| "stopped")?,
            NodeEvent::Continue => server.as_mut().expect(RUNNING).signal("CONT").map(|()| "continued")?,
            NodeEvent::Cut => {
                self.cut.push(node);
                machine.cut(true).map(|()| "cut off")?
            }
            NodeEvent::Join => machine.cut(false).map(|()| "reconnected")?,
            NodeEvent::Restart => {
                self.start_server(node)?;
                self.await_ready(node)?;
                "restarted"
            }
        };
        Ok(match target {
            Target::LeaderOf(shard) if what.is_fault() => {
                format!("node {node} (leader of shard {shard}) {done}")
            }
            Target::LeaderOf(_) | Target::Node(_) => format!("node {node} {done}"),
        })
    }

    /// Returns the machine and PID of each running server.
    pub(super) fn running(&self) -> impl Iterator<Item = (&'a dyn Machine, u32)> {
        self.layout
            .machines()
            .zip(&self.servers)
            .filter_map(|(machine, server)| Some((machine, server.as_ref()?.pid)))
    }

    /// Stops the servers, saves their metrics and logs in `folder`, and returns the file names.
    pub(super) fn stop(self, folder: &Path) -> Result<Vec<String>, String> {
        // Reconnect the nodes that were cut off, because the next step uses the same machines.
        self.cut.iter().try_for_each(|node| self.layout.nodes[*node].cut(false))?;
        let mut files = Vec::new();
        for machine in self.layout.with_metrics() {
            let file = format!("{}.metrics", machine.name());
            // A killed server has no metrics.
            if metrics(machine).is_ok_and(|text| fs::write(folder.join(&file), text).is_ok()) {
                files.push(file);
            }
        }
        for (machine, server) in self.layout.machines().zip(self.servers) {
            let (ended, file) =
                (server.map_or(Ok(()), RunningProgram::stop), format!("{}.log", machine.name()));
            machine.fetch("node.log", &folder.join(&file))?;
            files.push(file);
            ended?;
        }
        Ok(files)
    }
}
