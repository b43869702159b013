//! A replicated, sharded key-value server for Redis clients, with `GET`, `SET`, `DEL`, `INCR`, `INCRBY` and `APPEND`.
//!
//! ```text
//! cluster 127.0.0.1:6379 data                               # one durable node
//! export CLUSTER_KEY=$(head -c 32 /dev/urandom | base64)    # or three, with the nodes 0, 1 and 2:
//! cluster 127.0.0.1:6380 data0 0 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002
//! ```
//!
//! `CLUSTER FORGET 2` removes a node, and `CLUSTER SETTLED` waits until all copies are in place. The variable `PARTITIONS` sets their number.

#[cfg(test)]
mod tests;

use ringwise::cluster::{Cluster, Config, MESSAGE_BYTES_MAX, Replicated, State};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::task::{cores, spawn, spawn_on};
use std::{env, io};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const LINE_BYTES_MAX: usize = 32;
const WORDS_MAX: usize = 8;
const VALUE_BYTES_MAX: usize = MESSAGE_BYTES_MAX / 2;

/// The state of one key.
#[ringwise::message(owned)]
#[derive(Default, PartialEq)]
struct Entry(Option<Vec<u8>>);

#[ringwise::message(owned)]
enum Command {
    Set(Vec<u8>),
    Append(Vec<u8>),
    Increase(i64),
    Delete,
}

impl State for Entry {
    type Write = Command;
    type Read = ();
    /// The reply in Redis's protocol.
    type Reply = Vec<u8>;

    fn write(&mut self, command: Command) -> Vec<u8> {
        match command {
            Command::Set(value) => {
                self.0 = Some(value);
                b"+OK\r\n".into()
            }
            Command::Append(more) if self.0.as_ref().map_or(0, Vec::len) + more.len() > VALUE_BYTES_MAX => {
                b"-ERR the value would be too long\r\n".into()
            }
            Command::Append(more) => {
                let value = self.0.get_or_insert_default();
                value.extend(more);
                format!(":{}\r\n", value.len()).into()
            }
            Command::Increase(by) => {
                let sum =
                    self.0.as_deref().map_or(Some(0), number::<i64>).and_then(|old| old.checked_add(by));
                let Some(sum) = sum else {
                    return b"-ERR value is not an integer or out of range\r\n".into();
                };
                self.0 = Some(sum.to_string().into());
                format!(":{sum}\r\n").into()
            }
            Command::Delete => format!(":{}\r\n", u8::from(self.0.take().is_some())).into(),
        }
    }

    fn read(&self, (): ()) -> Vec<u8> {
        let Some(value) = &self.0 else { return b"$-1\r\n".into() };
        [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
    }
}

fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Reads a line such as `*3` or `$5`.
async fn read_count(client: &mut TcpStream, prefix: &[u8], count_max: usize) -> io::Result<usize> {
    let line = client.next_line(LINE_BYTES_MAX).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let count = line.strip_prefix(prefix).and_then(number).filter(|count| *count <= count_max);
    count.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the request is malformed or too long"))
}

async fn read_request(client: &mut TcpStream) -> io::Result<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    for _ in 0..read_count(client, b"*", WORDS_MAX).await? {
        let length = read_count(client, b"$", VALUE_BYTES_MAX).await?;
        words.push_mut(client.next_bytes(length + 2).await?).truncate(length);
    }
    Ok(words)
}

async fn execute(
    mut words: Vec<Vec<u8>>,
    cluster: &Cluster,
    entries: &Replicated<Entry>,
) -> io::Result<Vec<u8>> {
    let invalid = || io::Error::other("unknown command, or wrong arguments");
    let (name, arguments) = words.split_first_mut().ok_or_else(invalid)?;
    name.make_ascii_uppercase();
    let (key, command) = match (&name[..], arguments) {
        (b"GET", [key]) => return Ok(entries.read(key, ()).await?),
        (b"SET", [key, value]) => (key, Command::Set(std::mem::take(value))),
        (b"APPEND", [key, more]) => (key, Command::Append(std::mem::take(more))),
        (b"INCR", [key]) => (key, Command::Increase(1)),
        (b"INCRBY", [key, by]) => (key, Command::Increase(number(by).ok_or_else(invalid)?)),
        (b"DEL", [key]) => (key, Command::Delete),
        (b"PING", []) => return Ok(b"+PONG\r\n".into()),
        (b"CLUSTER", [action, node]) if action.eq_ignore_ascii_case(b"FORGET") => {
            return cluster.remove_node(number(node).ok_or_else(invalid)?).await.map(|()| b"+OK\r\n".into());
        }
        (b"CLUSTER", [action]) if action.eq_ignore_ascii_case(b"SETTLED") => {
            return cluster.settled().await.map(|()| b"+OK\r\n".into());
        }
        _ => return Err(invalid()),
    };
    Ok(entries.write(key, command).await?)
}

async fn serve_client(mut client: TcpStream, cluster: Cluster, entries: Replicated<Entry>) -> io::Result<()> {
    let error_reply = |error: &io::Error| format!("-ERR {error}\r\n").into_bytes();
    loop {
        let reply = match read_request(&mut client).await {
            Ok(words) => execute(words, &cluster, &entries).await.unwrap_or_else(|error| error_reply(&error)),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return client.write_all(&error_reply(&error)).await;
            }
            Err(_) => return Ok(()),
        };
        client.write_all(&reply).await?;
    }
}

async fn serve(address: String, config: Config, partitions: usize) -> io::Result<()> {
    let cluster = Cluster::join(config).await?;
    let entries = cluster.replicated::<Entry>("entries", partitions).await?;
    let listen = async move || -> io::Result<()> {
        let listener = TcpListener::bind(address).await?;
        loop {
            let Ok((client, _)) = listener.accept().await else { continue };
            spawn(serve_client(client, cluster.clone(), entries.clone()));
        }
    };
    for listener in Vec::from_iter(cores().map(|core| spawn_on(core, listen.clone()))) {
        listener.await??;
    }
    Ok(())
}

#[ringwise::main]
async fn main() -> ringwise::Result {
    const USAGE: &str = "usage: cluster ADDRESS DIRECTORY [NODE ADDRESS,ADDRESS,...]";
    let arguments = Vec::from_iter(env::args().skip(1));
    let config = match &arguments[..] {
        [_, directory] => Config::new(directory),
        [_, directory, node, nodes] => {
            let key =
                env::var("CLUSTER_KEY").map_err(|_| "set CLUSTER_KEY to a secret of at least 16 bytes")?;
            Config::new(directory).nodes(node.parse().map_err(|_| USAGE)?, nodes.split(','), key)
        }
        _ => return Err(USAGE.into()),
    };
    let partitions = env::var("PARTITIONS").map_or(Ok(16), |count| count.parse())?;
    Ok(serve(arguments[0].clone(), config, partitions).await?)
}
