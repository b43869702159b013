//! State that is divided into partitions and replicated on several nodes, and typed calls between those nodes. The
//! [guide](crate::guide::cluster) explains both.
//!
//! ```no_run
//! use ringwise::cluster::{Cluster, Config, State};
//!
//! #[ringwise::message(owned)]
//! #[derive(Default, PartialEq)]
//! struct Counter(u64);
//!
//! impl State for Counter {
//!     type Write = u64;
//!     type Read = ();
//!     type Reply = u64;
//!
//!     fn write(&mut self, added: u64) -> u64 {
//!         self.0 = self.0.saturating_add(added);
//!         self.0
//!     }
//!
//!     fn read(&self, (): ()) -> u64 {
//!         self.0
//!     }
//! }
//!
//! #[ringwise::main]
//! async fn main() -> std::io::Result<()> {
//!     let config = Config::new("data").nodes(0, ["a:7000", "b:7000", "c:7000"], std::fs::read("cluster.key")?);
//!     let counters = Cluster::join(config).await?.replicated::<Counter>("counters", 64).await?;
//!     println!("{}", counters.write("apples", 3).await?);
//!     std::future::pending().await
//! }
//! ```
//!
//! # Source map
//!
//! | topic | modules |
//! |---|---|
//! | calls between nodes | `handshake`, `link`, `links`, `procedure` |
//! | the state of a partition, and applying a write once | `store`, `sessions` |
//! | one copy of a partition | `replica`, `requests`, `steering`, `transfer` |
//! | the copies of a core, their log and their snapshots | `host`, `log` |
//! | sending a request to its leader | `replicated`, `router`, `message` |
//! | the nodes, and where the copies are | `map`, `placement`, `membership`, `disk`, `shared_disk` |

mod config;
mod disk;
mod encoding;
mod error;
mod handshake;
mod host;
mod link;
mod links;
mod log;
mod map;
mod membership;
mod message;
mod placement;
mod procedure;
mod replica;
mod replicated;
mod requests;
mod router;
mod sessions;
mod shared_disk;
mod steering;
mod store;
mod transfer;

pub use config::{Config, NODES_MAX};
pub use encoding::{MESSAGE_BYTES_MAX, Value};
pub use error::Error;
pub use map::PARTITIONS_MAX;
pub use procedure::Procedure;
pub use replicated::Replicated;
pub use store::State;

use crate::executor::LocalCore;
use crate::net::TcpListener;
use crate::shards::{Sharded, cores_of_partitions};
use crate::task::spawn;
use disk::Record;
use error::invalid_input;
use handshake::Credentials;
use links::Links;
use machine::{Archived, Message};
use map::{Change, Set};
use membership::{Membership, dial_members};
use placement::Placement;
use shared_disk::SharedDisk;
use std::fmt;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::Arc;

/// The name of a set becomes part of a directory's name.
const NAME_BYTES_MAX: usize = 64;

/// This process's place in a cluster. The handle is cheap to clone, and any core can use it. The node serves until the runtime ends.
///
/// A node that cannot continue, for example because a write to its disk has failed, ends the process with a message.
#[derive(Clone)]
pub struct Cluster {
    links: Sharded<Rc<Links>>,
    membership: Membership,
}

impl Cluster {
    /// Opens the node's directory and its port, and makes it a member of its cluster. A runtime can do so once.
    ///
    /// A node that has been a member at this address returns at once. A node with an empty directory joins the cluster of its peers, which needs a
    /// majority of them. If all listed nodes are empty, they found a new cluster. The call waits for as long as that takes, and logs why.
    ///
    /// # Errors
    /// Fails if the settings are invalid or the port is in use. Also fails if the directory is in use, is damaged or belongs to another
    /// node, and if this node has been removed or replaced.
    pub async fn join(config: Config) -> io::Result<Self> {
        config.check()?;
        if Links::local().is_some() {
            return Err(io::Error::new(
                ErrorKind::AlreadyExists,
                "this runtime has already joined a cluster",
            ));
        }
        let config = Arc::new(config);
        let key = config.key.clone().filter(|_| config.has_peers());
        let credentials = key.map(|key| Credentials::new(config.node, key)).transpose()?;
        let listener = match config.listen_address() {
            Some(address) => Some(TcpListener::bind(address).await.map_err(|error| {
                io::Error::new(error.kind(), format!("cannot listen for other nodes at {address}: {error}"))
            })?),
            None => None,
        };
        let disk = SharedDisk::open(config.clone()).await?;
        let (own_config, own_disk) = (config.clone(), disk.clone());
        let start = async move |_| {
            let links = Links::start(own_config, credentials);
            spawn(links.clone().watch());
            spawn(dial_members(links.clone(), own_disk));
            Ok(links)
        };
        let links = Sharded::start_on_each_core(start).await?;
        Ok(Self { membership: Membership::join(config, disk, &links, listener).await?, links })
    }

    /// Opens the set of this name, whose keys have states of the type `T`, and recovers this node's copies of its partitions.
    ///
    /// Every node must open every set, because it runs its copies only then. The first call in a cluster creates the set, and waits for a
    /// majority of the nodes. A set keeps its number of partitions for ever.
    ///
    /// # Errors
    /// - `InvalidInput` unless the name has 1 to 64 ASCII letters, digits, `-` and `_`, or if all sets together would have more than
    ///   [`PARTITIONS_MAX`] partitions. Also if the set exists with another number of partitions, or with types of other sizes.
    /// - `AlreadyExists` if this node has opened the set before.
    /// - The error of the disk, or `InvalidData` if a log is damaged.
    pub async fn replicated<T: State>(&self, name: &str, partitions: usize) -> io::Result<Replicated<T>> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(invalid_input(format!(
                "the name {name:?} must have 1 to {NAME_BYTES_MAX} letters, digits, - and _"
            )));
        }
        let Membership { config, disk, reports, .. } = &self.membership;
        let sizes =
            [size_of::<Archived<T>>(), size_of::<Archived<T::Write>>(), size_of::<Archived<T::Reply>>()];
        let sizes = sizes.map(|size| size as u32);
        let create = |Record { map, .. }: &Record| match map.set(name) {
            Some(set) => set.check(partitions, sizes).map(|()| None),
            None if partitions == 0 || partitions > map.free_partitions() => Err(invalid_input(format!(
                "the set {name} must have 1 to {} partitions, not {partitions}",
                map.free_partitions()
            ))),
            None => {
                let partitions = vec![Placement::default(); partitions];
                Ok(Some(Change::Create(Set {
                    name: name.to_owned(),
                    copies: config.copies,
                    sizes,
                    partitions,
                })))
            }
        };
        self.membership.change_until(create).await?;
        let owners = cores_of_partitions(partitions, LocalCore::current().shard)?;
        Replicated::open(disk.prepare(name, disk.record().map.cluster, owners, reports.clone()).await?).await
    }

    /// Serves a function under this name, and returns a handle that calls it on any node. Each call is a task on one of the cores, with a
    /// clone of `handler`, which reads the [request](crate::message) in place.
    ///
    /// # Errors
    /// Fails with `AlreadyExists` if this node already serves the name.
    pub async fn procedure<Q: Message + 'static, R: Value>(
        &self,
        name: &str,
        handler: impl AsyncFn(&Archived<Q>) -> R + Clone + Send + 'static,
    ) -> io::Result<Procedure<Q, R>> {
        let Membership { config, disk, .. } = &self.membership;
        Procedure::serve(&self.links, name, disk.record().map.cluster, config.request_timeout, handler).await
    }

    /// Returns the number of this node.
    #[must_use]
    pub fn node(&self) -> u16 {
        self.membership.config.node
    }

    /// Returns the numbers of the cluster's nodes, as far as this node knows them, including those that are down or are leaving.
    #[must_use]
    pub fn nodes(&self) -> Vec<u16> {
        self.membership.disk.record().map.nodes.iter().map(|node| node.number).collect()
    }

    /// Moves all copies away from a node, and then removes it for good. It may be any node, also this one or one that is down.
    ///
    /// The call returns when the node may be switched off. It waits for as long as that takes, and the removal continues if you drop the
    /// future once the cluster has accepted it. Removing a node again succeeds. If several nodes are down, remove them
    /// concurrently, because the copies of one may be placed on another.
    ///
    /// # Errors
    /// Fails with `InvalidInput` if the cluster has no such node, or no other.
    pub async fn remove_node(&self, node: u16) -> io::Result<()> {
        self.membership.wait_for(|_| None).await?;
        let leave = |Record { map, .. }: &Record| match map.node(node) {
            Some(known) if known.is_leaving => Ok(None),
            Some(_) if map.has_staying_node_besides(node) => Ok(Some(Change::Leave(node))),
            Some(_) => Err(invalid_input(format!("node {node} is the last one of its cluster"))),
            None if map.removed.contains(&node) => Ok(None),
            None => Err(invalid_input(format!("the cluster has no node {node}"))),
        };
        self.membership.change_until(leave).await?;
        self.membership.wait_for(|map| map.next_step(Some(node))).await
    }

    /// Waits until every partition has all its copies on their intended nodes. After you have added a node or replaced a disk, await this
    /// on that node before you replace the next disk.
    ///
    /// # Errors
    /// Fails if this node's disk fails.
    pub async fn settled(&self) -> io::Result<()> {
        self.membership.wait_for(|map| map.next_step(None)).await
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("node", &self.node()).field("nodes", &self.nodes()).finish()
    }
}
