//! The README's server, which replies to each line with the number of times that it has received that line, and its usual form on tokio.

use ringwise::{Result, shards::Sharded};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::{cell::RefCell, collections::BTreeMap, io, net::SocketAddr};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt, BufReader, BufWriter};

const SHARDS: usize = 64;

type Counts = BTreeMap<Vec<u8>, u64>;

fn increment(counts: &mut Counts, key: Vec<u8>) -> u64 {
    *counts.entry(key).and_modify(|count| *count += 1).or_insert(1)
}

pub async fn on_ringwise(address: SocketAddr) -> Result {
    let shards = Sharded::start(SHARDS, async |_partition| Ok(RefCell::<Counts>::default())).await?;
    let listener = ringwise::net::TcpListener::bind(address).await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        let shards = shards.clone();
        ringwise::spawn(async move {
            while let Some(key) = client.next_line(100).await? {
                let count = shards
                    .call(key.clone(), async move |counts| Ok(increment(&mut counts.borrow_mut(), key)));
                client.write_all(format!("{}\n", count.await?).as_bytes()).await?;
            }
            io::Result::Ok(())
        });
    }
}

/// The replies to pipelined requests leave together, as they do on Ringwise.
#[tokio::main]
pub async fn on_tokio(address: SocketAddr) -> Result {
    let shards = Arc::new(([const { Mutex::new(Counts::new()) }; SHARDS], RandomState::new()));
    let listener = tokio::net::TcpListener::bind(address).await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        client.set_nodelay(true)?;
        let shards = shards.clone();
        tokio::spawn(async move {
            let (maps, hasher) = &*shards;
            let (reader, writer) = client.split();
            let (mut lines, mut writer) = (BufReader::new(reader).lines(), BufWriter::new(writer));
            while let Some(key) = lines.next_line().await? {
                let map = &maps[hasher.hash_one(&key) as usize % SHARDS];
                let count = increment(&mut map.lock().expect("no task panics"), key.into_bytes());
                AsyncWriteExt::write_all(&mut writer, format!("{count}\n").as_bytes()).await?;
                if lines.get_ref().buffer().is_empty() {
                    writer.flush().await?;
                }
            }
            io::Result::Ok(())
        });
    }
}
