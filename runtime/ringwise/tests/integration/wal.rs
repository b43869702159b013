//! The write-ahead log for tasks. `tests/library/test_broker.py` kills real processes that use it.

mod crashes;
mod damage;

use ringwise::time::{Duration, Instant, sleep};
use ringwise::wal::{Options, Wal};
use ringwise::world::World;
use ringwise::{LogPosition, fs, spawn};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;

type Records = Vec<(LogPosition, Vec<u8>)>;

fn small_segments() -> Options {
    Options::default().segment_bytes(10_000)
}

async fn read_from(wal: &Wal, position: LogPosition) -> io::Result<Records> {
    let mut records = Vec::new();
    let mut reader = wal.read(position);
    while let Some((position, record)) = reader.next().await? {
        records.push((position, record.to_vec()));
    }
    Ok(records)
}

async fn file_count(directory: &Path) -> io::Result<usize> {
    let mut entries = fs::read_dir(directory).await?;
    let mut count = 0;
    while entries.next_entry().await?.is_some() {
        count += 1;
    }
    Ok(count)
}

async fn use_every_method(directory: &Path) -> io::Result<()> {
    let mut wal = small_segments().open(directory).await?;
    let mut records = Records::new();
    // The first lengths end a record exactly at the end of a block, and the longest takes several writes.
    for (index, length) in [4008, 0, 1, 4095, 4096, 9000, 2_200_000, 7, 20_000, 3].into_iter().enumerate() {
        let record = Vec::from_iter((index..index + length).map(|byte| (byte % 251) as u8));
        let (head, body) = record.split_at(length / 3);
        records.push((wal.append_parts(&[head, body])?, record));
        wal.sync().await?;
        if index % 3 == 0 {
            wal.close().await?;
            assert_eq!(wal.append(b"late").unwrap_err().kind(), ErrorKind::NotConnected);
            wal = small_segments().open(directory).await?;
        }
    }
    for first in [0, 1, 5, 7, 9] {
        assert!(read_from(&wal, records[first].0).await? == records[first..], "from record {first}");
    }
    let files = file_count(directory).await?;
    wal.truncate(records[8].0).await?;
    wal.truncate(records[2].0).await?;
    assert!(file_count(directory).await? < files);
    assert_eq!(read_from(&wal, records[7].0).await.unwrap_err().kind(), ErrorKind::NotFound);
    assert_eq!(Wal::open(directory).await.unwrap_err().kind(), ErrorKind::ResourceBusy);
    records.push((wal.append(b"written by the drop")?, b"written by the drop".into()));
    drop(wal);
    let wal = Wal::open(directory).await?;
    assert_eq!(wal.start(), records[8].0);
    assert_eq!(read_from(&wal, wal.start()).await?, records[8..]);
    wal.close().await
}

#[ringwise::test(seeds = 1)]
async fn records_keep_their_positions_in_the_simulator() -> io::Result<()> {
    use_every_method("data/log".as_ref()).await
}

#[test]
fn records_keep_their_positions_on_a_real_disk() {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("wal-{}", std::process::id()));
    let path = directory.clone();
    ringwise::block_on(async move { use_every_method(&path).await }).unwrap().unwrap();
    std::fs::remove_dir_all(directory).unwrap();
}

#[ringwise::test(seeds = 3)]
async fn reader_returns_records_once_they_are_durable() -> io::Result<()> {
    let wal = Wal::open("data").await?;
    let mut reader = wal.read(wal.end());
    for record in [b"one", b"two"] {
        let position = wal.append(record)?;
        assert_eq!(reader.next().await?, None);
        // Nobody syncs the record.
        sleep(Duration::from_secs(5)).await;
        assert_eq!(reader.next().await?, Some((position, &record[..])));
        assert_eq!(reader.position(), wal.durable());
    }
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn invalid_positions_are_refused_and_discard_nothing() -> io::Result<()> {
    let wal = Wal::open("data").await?;
    let position = wal.append(&[0xff; 100])?;
    wal.sync().await?;
    for inside in (position.0 + 1..wal.end().0).map(LogPosition) {
        assert_eq!(read_from(&wal, inside).await.unwrap_err().kind(), ErrorKind::InvalidData);
        assert_eq!(wal.truncate(inside).await.unwrap_err().kind(), ErrorKind::InvalidData);
    }
    for beyond in [wal.end().0 + 1, u64::MAX].map(LogPosition) {
        assert_eq!(read_from(&wal, beyond).await.unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(wal.truncate(beyond).await.unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(wal.sync_to(beyond).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    let megabyte = vec![0; 1 << 20];
    assert_eq!(wal.append_parts(&[&megabyte[..]; 1024]).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(read_from(&wal, wal.start()).await?.len(), 1);
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn unsynced_bytes_are_bounded() -> io::Result<()> {
    let wal = Options::default().unsynced_bytes_max(1000).open("data").await?;
    wal.append(&[1; 2000])?;
    assert_eq!(wal.append(b"refused").unwrap_err().kind(), ErrorKind::WouldBlock);
    wal.sync().await?;
    wal.append(b"accepted").map(drop)
}

#[ringwise::simulation(seeds = 2)]
async fn concurrent_syncs_share_one_write(world: World) {
    const DELAY: Duration = Duration::from_millis(100);
    let node = world.node("log", async || {
        let wal = Rc::new(Wal::open("data").await.unwrap());
        sleep(Duration::from_secs(5)).await;
        let began = Instant::now();
        let commit = async |wal: Rc<Wal>| wal.append(b"record").map(|_| wal.sync())?.await;
        for task in Vec::from_iter((0..100).map(|_| spawn(commit(wal.clone())))) {
            task.await.unwrap().unwrap();
        }
        assert!((DELAY..3 * DELAY).contains(&began.elapsed()), "{:?}", began.elapsed());
    });
    node.set_disk_delay(DELAY).await;
    node.exited().await;
}

#[ringwise::simulation(seeds = 3)]
async fn failed_write_is_never_reported_as_success(world: World) {
    let node = world.node("log", async || -> io::Result<()> {
        let wal = Wal::open("data").await?;
        let first = wal.append(b"durable")?;
        wal.sync().await?;
        sleep(Duration::from_secs(10)).await;
        wal.append(&[1; 100_000])?;
        assert_eq!(wal.sync().await.unwrap_err().kind(), ErrorKind::StorageFull);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(wal.sync().await.unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(wal.append(b"later").unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(read_from(&wal, first).await?, [(first, b"durable".into())]);
        assert!(wal.close().await.is_err());
        let wal = Wal::open("data").await?;
        wal.append(b"later")?;
        wal.sync().await?;
        assert_eq!(read_from(&wal, first).await?.len(), 2);
        Ok(())
    });
    for is_full in [true, false] {
        sleep(Duration::from_secs(7)).await;
        node.set_disk_full(is_full).await;
    }
    node.exited().await;
}
