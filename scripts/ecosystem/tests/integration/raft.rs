//! A counter on three simulated nodes of openraft, with its default runtime, which is tokio.

mod store;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use openraft::raft::{SnapshotResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{LogIdOf, SnapshotOf, VoteOf};
use openraft::{Config, EmptyNode, RaftNetworkFactory, RaftNetworkV2, SnapshotPolicy};
use ringwise::net::{Connector, SendStream, TcpListener};
use ringwise::world::{History, World};
use ringwise::{sometimes, task};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;
use store::{Counter, Log};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

const NODES: u64 = 3;
const TIMEOUT: Duration = Duration::from_millis(300);

openraft::declare_raft_types!(Types: D = u64, R = u64, Node = EmptyNode);

type Raft = openraft::Raft<Types, Counter>;

/// A connection carries one request and its reply, as JSON.
#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    Add(u64),
}

/// The serializable form of an `AppendError`.
#[derive(Serialize, Deserialize)]
enum Rejection {
    Conflict(LogIdOf<Types>),
    HigherVote(VoteOf<Types>),
}

struct Peer {
    connector: Connector,
    id: u64,
}

struct Network(Connector);

#[test]
fn a_replicated_counter_is_linearizable_and_repeats_under_faults() {
    crate::assert_repeats(async |world: World| {
        for id in 0..NODES {
            let log = Log::default();
            world.node(&format!("raft{id}"), move || serve(id, log.clone()));
        }
        let (history, mut seen, began) = (History::new(), String::new(), Instant::now());
        let mut peer = Peer { connector: Connector::current(), id: 0 };
        let mut add = async || {
            sleep(Duration::from_millis(task::random() % 600)).await;
            let call = history.begin(1);
            let reply = peer.ask::<u64>(Request::Add(1)).await.ok();
            writeln!(seen, "{:?} {} {reply:?}", began.elapsed(), peer.id).unwrap();
            match reply {
                Some(sum) => call.acknowledge(sum),
                None => peer.id = (peer.id + 1) % NODES,
            }
            reply.is_some()
        };
        while began.elapsed() < Duration::from_secs(2) {
            add().await;
        }
        world.stop_faults().await;
        while !add().await {}
        history.assert_linearizable(0, |sum: &mut u64, added| {
            *sum += added;
            *sum
        });
        seen
    });
}

async fn serve(id: u64, log: Log) -> anyhow::Result<()> {
    let config = Config {
        heartbeat_interval: 200,
        election_timeout_min: 400,
        election_timeout_max: 800,
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    }
    .validate()?;
    let raft = Raft::new(id, config.into(), Network(Connector::current()), log, Counter::default()).await?;
    if !raft.is_initialized().await? {
        raft.initialize(BTreeMap::from_iter((0..NODES).map(|id| (id, EmptyNode::default())))).await?;
    }
    // The metrics are a `watch` channel of tokio.
    let watched = raft.wait(None);
    tokio::spawn(async move {
        let led =
            watched.metrics(|metrics| metrics.current_term > 2 && metrics.current_leader == Some(id), "");
        sometimes("a later election succeeds", led.await.is_ok());
    });
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        tokio::spawn(answer(raft.clone(), listener.accept().await?.0.into_send()));
    }
}

async fn answer(raft: Raft, mut stream: SendStream) -> anyhow::Result<()> {
    let reply = match receive(&mut stream).await? {
        Request::Append(request) => {
            serde_json::to_vec(&raft.append_entries(request).await?.map_err(|error| match error {
                AppendError::Conflict { log_id, .. } => Rejection::Conflict(log_id),
                AppendError::HigherVote(vote) => Rejection::HigherVote(vote),
            }))
        }
        Request::Vote(request) => serde_json::to_vec(&raft.vote(request).await?),
        Request::Add(added) => serde_json::to_vec(&raft.client_write(added).await?.data),
    };
    Ok(stream.write_all(&reply?).await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut SendStream) -> io::Result<T> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

impl Peer {
    async fn ask<T: DeserializeOwned>(&self, request: Request) -> Result<T, RPCError<Types>> {
        let exchange = async {
            let mut stream = self.connector.connect(&format!("raft{}:7000", self.id)).await?;
            stream.write_all(&serde_json::to_vec(&request)?).await?;
            stream.shutdown().await?;
            receive(&mut stream).await
        };
        let reply = timeout(TIMEOUT, exchange).await.map_err(io::Error::from).flatten();
        reply.map_err(|error| Unreachable::new(&error).into())
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &EmptyNode) -> Peer {
        Peer { connector: self.0.clone(), id }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let result: Result<_, Rejection> = self.ask(Request::Append(request)).await?;
        Ok(result.map_err(|rejection| match rejection {
            Rejection::Conflict(log_id) => AppendError::Conflict { log_id, hint: None },
            Rejection::HigherVote(vote) => AppendError::HigherVote(vote),
        }))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(Request::Vote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("the log is never compacted")
    }
}
