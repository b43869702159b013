//! `scheduler serve` runs a cluster of one node, which also serves the page. Further nodes can join it once it has `--rejoin`.

use super::cluster::ClusterNode;
use super::node::{self, NodeOptions, Rejoin};
use super::{CLIENT_PORT, Work};
use clap::Args;
use cli::network::free_ports::{self, LASTING};
use cli::options::{self, Common};
use cli::security::link_options::LinkOptions;
use reactor::ExitError;
use scheduler::{LINK_OFFSET, NodeKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The default key file, in the data directory.
const KEY_FILE: &str = "cluster.key";

#[derive(Args)]
#[command(mut_args = crate::drain::with_default)]
pub(super) struct Serve {
    #[command(flatten)]
    pub(super) common: Common,
    /// Port for the page and the API; 0 picks free ports, shown in the READY line
    #[arg(long, env = "RINGWISE_PORT", default_value = CLIENT_PORT)]
    pub(super) port: u16,
    /// Port for traffic from nodes that join later [default: --port plus 10000]
    #[arg(long, env = "RINGWISE_LINK_PORT", value_name = "PORT")]
    pub(super) link_port: Option<u16>,
    /// File with the key that encrypts secrets and authenticates other nodes [default: cluster.key in the data directory]
    #[arg(long, env = "RINGWISE_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    rejoin: Rejoin,
    #[command(flatten)]
    links: LinkOptions,
    #[command(flatten)]
    pub(super) work: Work,
}

pub(super) fn usual_data() -> Result<PathBuf, ExitError> {
    options::usual_data("scheduler")
        .ok_or_else(|| ExitError::misuse("there is no home directory for the jobs: set --data DIR"))
}

/// Returns the path of the key file in a data directory, and creates both on first use. Only their owner can read them.
pub(super) fn own_key(data: &Path) -> Result<PathBuf, ExitError> {
    let path = data.join(KEY_FILE);
    reactor::create_private_folder(data)
        .and_then(|()| cli::security::key_file::create_if_missing(&path))
        .map_err(|error| ExitError::unreadable(format!("{}: {error}", path.display())))?;
    Ok(path)
}

pub(super) fn serve(args: Serve) -> Result<(), ExitError> {
    node::run(&node_options(args)?, NodeKind::Server)
}

/// Chooses the data directory and the ports, and creates the key.
pub(super) fn node_options(args: Serve) -> Result<NodeOptions, ExitError> {
    let Serve { mut common, port, link_port, key_file, rejoin, links, work } = args;
    let data = common.data.take().map_or_else(usual_data, Ok)?;
    // A node would ignore the data of `scheduler up`, and start without its schedules.
    if data.join("members").exists() {
        return Err(ExitError::unreadable(format!(
            "{} holds the data of `scheduler up`; move its jobs with `scheduler backup` and `scheduler restore`",
            data.display()
        )));
    }
    let mut free = free_ports::find_on_all(common.addresses(), LASTING);
    let mut address = |port: Option<u16>| {
        let port = port.filter(|port| *port != 0).or_else(|| free.next());
        port.map(|port| SocketAddr::new(common.main_address(), port))
            .ok_or_else(|| ExitError::taken("there is no free port"))
    };
    let http = address(Some(port))?;
    let link = address(link_port.or(port.checked_add(LINK_OFFSET).filter(|_| port != 0)))?;
    let me = ClusterNode { id: 1, kind: NodeKind::Server, http, host: None, link, unresolved: None };
    if rejoin.is_given && key_file.is_none() && !data.join(KEY_FILE).exists() {
        return Err(ExitError::misuse(format!(
            "{} has no {KEY_FILE}: copy it from another node, or start once without --rejoin to create a new cluster",
            data.display()
        )));
    }
    let key_file = key_file.map_or_else(|| own_key(&data), Ok)?;
    common.data = Some(data);
    Ok(NodeOptions::single(common, me, rejoin, key_file, links, work))
}
