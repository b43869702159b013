//! Tests of `send_file`.

use super::{evict, plain_pair, receive, size};
use ringwise::fs::{self, File};
use ringwise::task::random;
use ringwise::{Seed, spawn, timeout};
use std::assert_matches;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(super) async fn create(data: &[u8]) -> io::Result<(File, PathBuf)> {
    fs::create_dir_all(env!("CARGO_TARGET_TMPDIR")).await?;
    let path = PathBuf::from(format!("{}/send-file-{}", env!("CARGO_TARGET_TMPDIR"), random()));
    fs::write(&path, data).await?;
    Ok((File::open(&path).await?, path))
}

/// Sends `data` as ranges of a file that sometimes leaves the page cache, with writes between them.
pub(super) async fn ranges(data: Rc<[u8]>, seed: Seed) -> io::Result<()> {
    let (file, path) = create(&data).await?;
    let [client, mut server] = plain_pair().await?;
    let ((reader, _writer), expected) = (client.into_split(), data.clone());
    let receiver = spawn(async move { receive(reader, &expected, seed.stream("download")).await });
    let mut rng = seed.stream("ranges");
    let mut start = 0;
    while start < data.len() {
        let end = data.len().min(start + size(&mut rng));
        if rng.below(10) == 0 && path.exists() {
            file.sync_data().await?;
            evict(&path)?;
        }
        match rng.below(3) {
            0 => server.write_all(&data[start..end]).await?,
            _ => server.send_file(&file, start as u64..end as u64).await?,
        }
        start = end;
    }
    server.shutdown().await?;
    receiver.await??;
    fs::remove_file(path).await
}

async fn check_endings() -> io::Result<()> {
    let data: Rc<[u8]> = (0..3_000_000).map(|index| (index % 251) as u8).collect();
    let (file, path) = create(&data).await?;
    fs::remove_file(path).await?;
    let length = data.len() as u64;

    // The file is too short.
    let [mut client, mut server] = plain_pair().await?;
    server.send_file(&file, length..length).await?;
    let error = server.send_file(&file, length - 50_000..u64::MAX).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
    assert!(client.next_bytes(50_000).await? == data[data.len() - 50_000..]);

    // The future is dropped while the peer stalls. Later output follows a prefix of the file.
    client.set_recv_buffer_size(64_000)?;
    assert!(timeout(Duration::from_millis(100), server.send_file(&file, 0..length)).await.is_err());
    spawn(async move { server.write_all(b"end").await });
    let mut received = Vec::new();
    while let Some(chunk) = client.next_chunk().await? {
        received.extend(chunk);
    }
    assert!(received.strip_suffix(b"end").is_some_and(|prefix| data.starts_with(prefix)));

    // The peer resets the connection.
    let [mut client, mut server] = plain_pair().await?;
    spawn(async move { client.next_bytes(100_000).await.map(|_| client.abort()) });
    let error = loop {
        if let Err(error) = server.send_file(&file, 0..length).await {
            break error;
        }
    };
    assert_matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe, "{error}");
    Ok(())
}

mod short_file_dropped_future_and_reset_end_it {
    #[ringwise::test]
    async fn on_a_real_core() -> std::io::Result<()> {
        super::check_endings().await
    }

    #[ringwise::test(seeds = 3)]
    async fn simulated() -> std::io::Result<()> {
        super::check_endings().await
    }
}
