//! A closed-loop client that writes keys, with Redis's `SET` or etcd's gRPC method `Put`. A failed write ends it with an error.
//!
//! It reads commands from its standard input, and prints the number of writes after each:
//!
//! - `load CLIENTS VALUE_BYTES SECONDS` writes random keys. The clients are spread over the addresses.
//!   Connections stay open for the next command.
//! - `recover` tries all nodes until many different keys have been written, so that every partition has a leader.

use crate::Result;
use bytes::Bytes;
use futures_util::future::try_join_all;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const KEYS: u64 = 10_000;
/// With this many keys, each of 64 partitions has one with a probability of 98 %.
const RECOVERY_KEYS: u64 = 256;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_millis(20);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

enum Connection {
    Redis(TcpStream),
    Etcd(h2::client::SendRequest<Bytes>),
}

pub async fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true).map(|()| stream)
}

impl Connection {
    async fn open(is_etcd: bool, address: &str) -> Result<Self> {
        let stream = connect(address).await?;
        if !is_etcd {
            return Ok(Self::Redis(stream));
        }
        let (requests, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self::Etcd(requests))
    }

    async fn write(&mut self, key: u64, value: &[u8]) -> Result {
        let key = format!("key-{key:08}");
        match self {
            Self::Redis(stream) => {
                let line = format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n", key.len(), value.len());
                stream.write_all(&[line.as_bytes(), value, b"\r\n"].concat()).await?;
                let mut reply = [0; 5];
                stream.read_exact(&mut reply).await?;
                if &reply == b"+OK\r\n" { Ok(()) } else { Err(reply.escape_ascii().to_string().into()) }
            }
            Self::Etcd(requests) => {
                // postcard and protobuf encode a length alike, so this is a `PutRequest` with its fields 1 and 2.
                let message = postcard::to_stdvec(&(0x0a_u8, key, 0x12_u8, Bytes::copy_from_slice(value)))?;
                let frame = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
                let head = http::Request::post("http://etcd/etcdserverpb.KV/Put");
                let head =
                    head.header("content-type", "application/grpc").header("te", "trailers").body(())?;
                let (response, mut body) = requests.clone().ready().await?.send_request(head, false)?;
                body.send_data(frame.into(), true)?;
                let mut reply = response.await?.into_body();
                while let Some(data) = reply.data().await {
                    reply.flow_control().release_capacity(data?.len())?;
                }
                let status = reply.trailers().await?.and_then(|mut trailers| trailers.remove("grpc-status"));
                if status.is_some_and(|status| status == "0") {
                    Ok(())
                } else {
                    Err("a put has failed".into())
                }
            }
        }
    }
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(is_etcd: bool, addresses: &[String]) -> Result {
    let mut connections = Vec::new();
    for command in io::stdin().lines() {
        let count = match command?.split(' ').collect::<Vec<_>>()[..] {
            ["load", clients, bytes, seconds] => {
                let clients = clients.parse()?;
                for address in addresses.iter().cycle().take(clients).skip(connections.len()) {
                    connections.push(Connection::open(is_etcd, address).await?);
                }
                let duration = Duration::try_from_secs_f64(seconds.parse()?)?;
                load(&mut connections, clients, vec![b'x'; bytes.parse()?].into(), duration).await?
            }
            ["recover"] => {
                let writes =
                    try_join_all((0..RECOVERY_KEYS).map(|key| write_anywhere(is_etcd, addresses, key)));
                timeout(REPLY_TIMEOUT, writes).await??.len()
            }
            _ => return Err("a command must be `load CLIENTS VALUE_BYTES SECONDS` or `recover`".into()),
        };
        println!("{count}");
    }
    Ok(())
}

async fn load(
    connections: &mut Vec<Connection>,
    clients: usize,
    value: Bytes,
    duration: Duration,
) -> Result<usize> {
    let end = Instant::now() + duration;
    let mut tasks = JoinSet::new();
    for mut connection in connections.drain(..clients) {
        let (value, keys) = (value.clone(), RandomState::new());
        tasks.spawn(async move {
            let mut count = 0;
            while count == 0 || Instant::now() < end {
                connection.write(keys.hash_one(count) % KEYS, &value).await?;
                count += 1;
            }
            Result::Ok((connection, count))
        });
    }
    let mut total = 0;
    for result in timeout(duration + REPLY_TIMEOUT, tasks.join_all()).await? {
        let (connection, count) = result?;
        connections.insert(0, connection);
        total += count;
    }
    Ok(total)
}

async fn write_anywhere(is_etcd: bool, addresses: &[String], key: u64) -> Result {
    for address in addresses.iter().cycle() {
        let attempt = async { Connection::open(is_etcd, address).await?.write(key, b"x").await };
        if let Ok(Ok(())) = timeout(ATTEMPT_TIMEOUT, attempt).await {
            return Ok(());
        }
        sleep(RETRY_DELAY).await;
    }
    Err("the client needs an address".into())
}
