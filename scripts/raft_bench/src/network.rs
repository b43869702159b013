//! The calls between the nodes of openraft: postcard messages with a length, over plain TCP.

use crate::{Raft, Result, Types};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendError, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{AnyError, BasicNode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

type Stream = BufReader<TcpStream>;

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
}

async fn send(stream: &mut Stream, message: &(impl Serialize + Sync)) -> Result {
    let mut bytes = postcard::to_extend(message, vec![0; 4])?;
    let length = bytes.len() as u32 - 4;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    Ok(stream.write_all(&bytes).await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut Stream) -> Result<T> {
    let mut bytes = vec![0; stream.read_u32_le().await? as usize];
    stream.read_exact(&mut bytes).await?;
    Ok(postcard::from_bytes(&bytes)?)
}

pub async fn serve_peer(mut stream: Stream, raft: Raft) -> Result {
    loop {
        match receive(&mut stream).await? {
            Request::Append(request) => {
                send(&mut stream, &raft.append_entries(request).await?.map_err(StreamAppendError::from))
                    .await?;
            }
            Request::Vote(request) => send(&mut stream, &raft.vote(request).await?).await?,
        }
    }
}

pub struct Network;

pub struct Peer {
    address: String,
    stream: Option<Stream>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _: u64, node: &BasicNode) -> Peer {
        Peer { address: node.addr.clone(), stream: None }
    }
}

impl Peer {
    /// A failed or cancelled call closes the connection.
    async fn call<T: DeserializeOwned>(
        &mut self,
        request: Request,
    ) -> std::result::Result<T, RPCError<Types>> {
        let exchange = async {
            let mut stream = match self.stream.take() {
                Some(stream) => stream,
                None => BufReader::new(crate::client::connect(&self.address).await?),
            };
            send(&mut stream, &request).await?;
            receive(&mut stream).await.inspect(|_| self.stream = Some(stream))
        };
        exchange.await.map_err(|error| RPCError::Unreachable(Unreachable::new(&AnyError::error(error))))
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> std::result::Result<AppendResult<Types>, RPCError<Types>> {
        let reply: std::result::Result<_, StreamAppendError<Types>> =
            self.call(Request::Append(request)).await?;
        Ok(reply.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> std::result::Result<VoteResponse<Types>, RPCError<Types>> {
        self.call(Request::Vote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> std::result::Result<SnapshotResponse<Types>, StreamingError<Types>> {
        unreachable!("the policy forbids snapshots")
    }
}
