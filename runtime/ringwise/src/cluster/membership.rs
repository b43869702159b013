//! Brings a node into its cluster, and keeps its copy of the map current.
//!
//! A node with an empty directory asks its peers. If any of them knows of a cluster, the node joins that one. Only if all of them answer,
//! and none knows of one, do they become the founders of a new cluster.

use super::config::{Config, NODES_MAX};
use super::disk::Record;
use super::error::{invalid_input, spawn_vital};
use super::host::Host;
use super::links::Links;
use super::map::{Change, MAP_SET, Map, NO_DISK, Node, Settled};
use super::procedure::Procedure;
use super::replicated::Replicated;
use super::shared_disk::SharedDisk;
use crate::logger::report_failure;
use crate::net::TcpListener;
use crate::shards::Sharded;
use crate::sync::mpsc;
use crate::task::spawn;
use crate::time::{Duration, Instant, sleep, timeout};
use consensus::Standing;
use machine::{CoreId, NodeId};
use std::io;
use std::rc::Rc;
use std::sync::Arc;

/// One change of the map has at most this many reports of leaders, and as many may wait.
const REPORTS_MAX: usize = 1024;
const MAJORITY: &str = "a majority of the cluster";
/// A node that waits for others reports that at this interval.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Returns a node's list of the founders, and its map.
type Describe = Procedure<(), (Vec<u16>, Map)>;

#[derive(Clone)]
pub(super) struct Membership {
    pub(super) config: Arc<Config>,
    pub(super) disk: SharedDisk,
    pub(super) reports: mpsc::Sender<Settled>,
    map: Replicated<Map>,
}

/// Pauses between the attempts of a wait that has no bound, and tells the operator about a long one.
struct LongWait(Instant);

impl LongWait {
    fn new() -> Self {
        Self(Instant::now() + WARNING_PERIOD)
    }

    async fn pause(&mut self, config: &Config, awaited: &str) {
        if Instant::now() >= self.0 {
            *self = Self::new();
            report_failure(
                log::Level::Warn,
                module_path!(),
                format_args!("node {} is waiting for {awaited}", config.node),
            );
        }
        sleep(config.tick()).await;
    }
}

impl Membership {
    /// Returns once this node's disk belongs to a cluster.
    pub(super) async fn join(
        config: Arc<Config>,
        disk: SharedDisk,
        links: &Sharded<Rc<Links>>,
        listener: Option<TcpListener>,
    ) -> io::Result<Self> {
        let records = disk.records.clone();
        let describe = async move |(): &()| {
            let record = records.borrow().clone();
            (record.founders.clone(), record.map.clone())
        };
        let describe = Procedure::serve(links, MAP_SET, 0, config.failure_timeout, describe).await?;
        let links = Links::local().expect("every core of a node has links");
        if let Some(listener) = listener {
            spawn(links.clone().accept(listener));
        }
        if disk.record().founders.is_empty() {
            let (founders, map) = discover(&config, &describe).await;
            if let Some(Node { number, address, .. }) = map.node(config.node)
                && config.address_of(*number) != Some(address)
                && links.has_twin_at(address).await
            {
                return Err(invalid_input(format!(
                    "node {number} is already running at {address}: give this node a new number"
                )));
            }
            disk.update(|record| (record.founders, record.map) = (founders, map)).await?;
        }
        if is_alone_among_peers(&config, &disk, &describe).await? {
            let (config, disk) = (config.clone(), disk.clone());
            spawn_vital(async move {
                while is_alone_among_peers(&config, &disk, &describe).await? {
                    sleep(config.failure_timeout).await;
                }
                Ok(())
            });
        }
        // The task that follows the map checks this too, but it would end the process instead of returning the error.
        check_standing(&config, &disk.record())?;
        let (reports, reported) = mpsc::channel(REPORTS_MAX);
        let map =
            Replicated::open(disk.prepare(MAP_SET, 0, [CoreId(0)].into(), reports.clone()).await?).await?;
        let membership = Self { config, disk, reports, map };
        let own = membership.clone();
        let start = membership.map.on_owner(0, async move |router| {
            spawn_vital(own.clone().follow(router.host.clone()));
            spawn_vital(own.report(reported));
        });
        start.await?;
        membership.enrol().await?;
        Ok(membership)
    }

    /// Repeats the change that `next` returns for the latest map, until it returns none.
    pub(super) async fn change_until(
        &self,
        next: impl Fn(&Record) -> io::Result<Option<Change>>,
    ) -> io::Result<()> {
        let mut wait = LongWait::new();
        let mut change = next(&self.disk.record())?;
        while let Some(wanted) = change {
            self.propose(wanted).await?;
            change = next(&self.disk.record())?;
            if change.is_some() {
                wait.pause(&self.config, MAJORITY).await;
            }
        }
        Ok(())
    }

    /// Reads the map until `awaited` finds nothing in it to wait for.
    pub(super) async fn wait_for(&self, awaited: impl Fn(&Map) -> Option<String>) -> io::Result<()> {
        let mut wait = LongWait::new();
        loop {
            let awaited =
                if self.refresh().await? { awaited(&self.disk.record().map) } else { Some(MAJORITY.into()) };
            let Some(awaited) = awaited else { return Ok(()) };
            wait.pause(&self.config, &awaited).await;
        }
    }

    /// The map shows afterwards whether the change has been made.
    async fn propose(&self, change: Change) -> io::Result<()> {
        let _ = self.map.write("", (self.disk.record().map.cluster, change)).await;
        self.refresh().await.map(drop)
    }

    /// Reads the current map. Returns false if no majority has answered.
    async fn refresh(&self) -> io::Result<bool> {
        let Ok(Some(map)) = self.map.read("", ()).await else { return Ok(false) };
        self.disk.adopt(map).await.map(|()| true)
    }

    /// Enters this node's disk and address into the map, and waits until the node votes on the map.
    async fn enrol(&self) -> io::Result<()> {
        let (config, number) = (&self.config, self.config.node);
        let node = |number, disk| Node {
            number,
            address: config.address_of(number).unwrap_or_default().to_owned(),
            disk,
            is_leaving: false,
        };
        let join = |record: &Record| {
            check_standing(config, record)?;
            let (known, own) = (record.map.node(number), node(number, record.disk));
            if known.is_some_and(|known| (known.disk, &known.address) == (own.disk, &own.address)) {
                return Ok(None);
            }
            let founders = record.founders.iter().map(|founder| node(*founder, NO_DISK)).collect();
            Ok(Some(Change::Join {
                node: own,
                replaces: known.map_or(NO_DISK, |known| known.disk),
                founders,
            }))
        };
        self.change_until(join).await?;
        let mut wait = LongWait::new();
        while !self.disk.record().has_joined {
            check_standing(config, &self.disk.record())?;
            let standing = self.map.on_owner(0, async move |router| {
                router.host.inspect(0, |map| map.group.standing(NodeId(number)))
            });
            if standing.await? == Some(Standing::Voter) {
                return self.disk.update(|record| record.has_joined = true).await;
            }
            wait.pause(config, "the cluster to admit it as a voter").await;
        }
        Ok(())
    }

    /// Stores each map that this node's copy applies. A node whose copy may be cut off from the group reads the map from the others instead.
    async fn follow(self, host: Rc<Host<Map>>) -> io::Result<()> {
        let mut refresh_at = Instant::now();
        loop {
            let _ = timeout(self.config.failure_timeout, host.has_driven.notified()).await;
            let record = self.disk.record();
            let own = record.map.node(self.config.node);
            if own.is_some() {
                check_standing(&self.config, &record)?;
            }
            let newer =
                host.inspect(0, |copy| copy.store.get(b"").filter(|map| map.succeeds(&record.map)).cloned());
            let has_leader = host.inspect(0, |copy| copy.leader()).flatten().is_some();
            if let Some(map) = newer.flatten() {
                self.disk.adopt(map).await?;
            } else if (!has_leader || own.is_none_or(|node| node.is_leaving)) && Instant::now() >= refresh_at
            {
                timeout(self.config.failure_timeout, self.refresh()).await.ok().transpose()?;
                refresh_at = Instant::now() + self.config.failure_timeout;
            }
        }
    }

    async fn report(self, mut reported: mpsc::Receiver<Settled>) -> io::Result<()> {
        let mut reports = Vec::new();
        while reported.recv_many(&mut reports, REPORTS_MAX).await > 0 {
            self.propose(Change::Settle(std::mem::take(&mut reports))).await?;
        }
        Ok(())
    }
}

/// Returns the founders of the cluster, and the map as far as a peer knows it.
async fn discover(config: &Config, describe: &Describe) -> (Vec<u16>, Map) {
    let mut wait = LongWait::new();
    let peers = Vec::from_iter(config.listed().map(|(node, _)| node).filter(|node| *node != config.node));
    loop {
        let mut silent = Vec::new();
        for peer in &peers {
            match describe.call(*peer, &()).await {
                Ok((founders, map)) if !founders.is_empty() => return (founders, map),
                Ok(_) => {}
                Err(_) => silent.push(*peer),
            }
        }
        if silent.is_empty() {
            let mut founders = [&peers[..], &[config.node]].concat();
            founders.sort_unstable();
            return (founders, Map::default());
        }
        wait.pause(config, &format!("the nodes {silent:?}, because a new cluster needs all its nodes")).await;
    }
}

/// Returns whether this node lists peers, but is the only node of its cluster. Fails if one of those peers belongs to another cluster, as
/// it does after a member with an empty disk was once started without its list.
async fn is_alone_among_peers(config: &Config, disk: &SharedDisk, describe: &Describe) -> io::Result<bool> {
    let own = &disk.record().map;
    if own.nodes.len() != 1 || own.node(config.node).is_none() || !config.has_peers() {
        return Ok(false);
    }
    for (peer, _) in config.listed().filter(|(node, _)| *node != config.node) {
        if describe.call(peer, &()).await.is_ok_and(|(_, map)| map.cluster != 0 && map.cluster != own.cluster)
        {
            return Err(invalid_input(format!(
                "node {peer} belongs to another cluster than this node's directory: to join that cluster, start with an empty directory"
            )));
        }
    }
    Ok(true)
}

/// Fails if the map has no place for this process.
fn check_standing(config: &Config, Record { map, disk, has_joined, .. }: &Record) -> io::Result<()> {
    let number = config.node;
    let problem = match map.node(number) {
        None if map.removed.contains(&number) => {
            "has been removed from its cluster: to add it again, give it a new number and an empty directory"
                .into()
        }
        None if map.nodes.len() >= NODES_MAX => {
            format!("cannot join, because the cluster has {NODES_MAX} nodes")
        }
        Some(node) if *has_joined && node.disk != *disk => {
            "has been replaced by a process with another directory: give each node its own number".into()
        }
        _ if map.nodes.len() > 1 && !config.has_peers() => {
            "belongs to a cluster: give it the list of nodes and the key".into()
        }
        _ => return Ok(()),
    };
    Err(invalid_input(format!("node {number} {problem}")))
}

/// Makes the links of this core follow the map.
pub(super) async fn dial_members(links: Rc<Links>, disk: SharedDisk) {
    let mut records = disk.records;
    loop {
        let record = records.borrow_and_update().clone();
        let members = record.map.nodes.iter().map(|node| (node.number, &*node.address));
        // A stale map may have only nodes that have left, so the configured ones are dialled too.
        let is_unknown = |node: &u16| record.map.node(*node).is_none() && !record.map.removed.contains(node);
        links.set_addresses(members.chain(links.config.listed().filter(|(node, _)| is_unknown(node))));
        let Ok(()) = records.changed().await else { return };
    }
}
