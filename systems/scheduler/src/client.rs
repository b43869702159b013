//! The *client page*, a web page with its own server, where users create payloads, submit them and watch their results arrive. A payload is
//! a generated sample job. In a single-machine cluster, the process that serves this page also runs the nodes.
//!
//! The page keeps no copy of the jobs. It polls whichever node responds, and proxies the JSON API to the nodes. The page must stay correct
//! while the leader changes, so it keeps showing a job as executing until a node reports otherwise. If no node confirms a submission, the
//! page resubmits the job with the same idempotency key, so that the job is not duplicated.

mod cluster_view;
mod failover;
mod node_supervisor;
mod payload;
mod service;

pub use node_supervisor::NodeSpec;
pub use service::ClientPage;

use crate::config::Access;
use core::time::Duration;
use machine::Address;

/// The configuration of the front end.
#[derive(Clone, Debug)]
pub struct ClientPageConfig {
    /// The address to listen on.
    pub http: Address,
    /// The nodes, by name.
    pub nodes: Vec<(Box<str>, Address)>,
    /// Nodes that run as children of this process.
    pub local_nodes: Vec<NodeSpec>,
    /// The delay before a child that has exited is restarted. `None` disables restarts.
    pub restart_after: Option<Duration>,
    /// Whether the page also dials nodes that join later. Disable this if it lacks the TLS certificates for those nodes.
    pub follows_members: bool,
    /// The clients that may send requests.
    pub access: Access,
    /// The token with which the page sends its own requests to the nodes.
    pub own_token: Option<Box<str>>,
    /// Prints a log line.
    pub print_line: fn(&str),
    /// Called once, when all children are serving and there is a leader.
    pub on_ready: fn(),
    /// Exits the process with the given status and message.
    pub fail: fn(u8, &str),
}

impl ClientPageConfig {
    /// Returns the default configuration for a front end of these nodes.
    #[must_use]
    pub fn new(http: Address, nodes: Vec<(Box<str>, Address)>) -> Self {
        Self {
            http,
            nodes,
            local_nodes: Vec::new(),
            restart_after: None,
            follows_members: true,
            access: Access::default(),
            own_token: None,
            print_line: |_| {},
            on_ready: || {},
            fail: |status, why| panic!("{why}, status {status}"),
        }
    }
}
