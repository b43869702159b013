//! A replicated key-value store on openraft and tokio, and the client with which `scripts/bench` compares it with etcd and with the
//! library's example.

mod client;
mod network;
mod storage;

use bytes::Bytes;
use openraft::{BasicNode, Config, SnapshotPolicy};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Raft = openraft::Raft<Types, storage::Map>;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Set(String, Bytes);

impl std::fmt::Display for Set {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "set {}", self.0)
    }
}

openraft::declare_raft_types!(pub Types: D = Set, R = ());

fn main() -> Result {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words[..] {
        [role, protocol, addresses @ ..] if role == "client" => client::run(protocol == "etcd", addresses),
        [role, node, address, peers @ ..] if role == "serve" => serve(node.parse()?, address, peers),
        _ => {
            Err("usage: raft_bench serve NODE ADDRESS PEER..., or raft_bench client etcd|redis ADDRESS..."
                .into())
        }
    }
}

#[tokio::main]
async fn serve(node: u64, address: &str, peers: &[String]) -> Result {
    // These timeouts are the defaults of etcd.
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 1000,
        election_timeout_max: 2000,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    };
    let (log, map) = (storage::Log::create()?, storage::Map::default());
    let raft = Raft::new(node, Arc::new(config), network::Network, log, map).await?;
    tokio::spawn(accept(TcpListener::bind(&peers[node as usize]).await?, raft.clone(), network::serve_peer));
    if node == 0 {
        raft.initialize(BTreeMap::from_iter((0..).zip(peers.iter().map(BasicNode::new)))).await?;
    }
    accept(TcpListener::bind(address).await?, raft, serve_client).await
}

async fn accept<F>(listener: TcpListener, raft: Raft, serve: fn(BufReader<TcpStream>, Raft) -> F) -> Result
where
    F: Future<Output = Result> + Send + 'static,
{
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(serve(BufReader::new(stream), raft.clone()));
    }
}

/// Serves Redis's `SET`, and takes every request for one. A follower refuses it.
async fn serve_client(mut client: BufReader<TcpStream>, raft: Raft) -> Result {
    let mut line = String::new();
    while client.read_line(&mut line).await? > 0 {
        let mut words = [const { Vec::new() }; 3];
        for word in &mut words {
            line.clear();
            client.read_line(&mut line).await?;
            let length: usize = line.trim_start_matches('$').trim_end().parse()?;
            word.resize(length + 2, 0);
            client.read_exact(word).await?;
            word.truncate(length);
        }
        let [_, key, value] = words;
        let is_stored = raft.client_write(Set(String::from_utf8(key)?, value.into())).await.is_ok();
        client.write_all(if is_stored { b"+OK\r\n" } else { b"-ERR\r\n" }).await?;
    }
    Ok(())
}
