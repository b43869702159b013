//! Overwrites a value in place. A rollback journal has the old value meanwhile, and emptying the journal commits the new one.

use crate::bugs::Bug;
use crate::read_line;
use ringwise::fs::{self, File};
use ringwise::net::TcpListener;
use std::io;

pub(super) async fn main() -> io::Result<()> {
    let data = File::options().write(true).create(true).open("data").await?;
    let journal = File::options().write(true).create(true).open("journal").await?;
    fs::sync_dir(".").await?;
    roll_back(&data, &journal).await?;
    let mut value = fs::read("data").await?;
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        let Ok(line) = read_line(&mut client).await else { continue };
        if line.is_empty() {
            let _ = client.write_all(&[&value[..], b"\n"].concat()).await;
            continue;
        }
        save_old_value(&journal, &value).await?;
        value = line.into_bytes();
        overwrite(&data, &value).await?;
        clear(&journal).await?;
        let _ = client.write_all(b"ok\n").await;
    }
}

/// A journal with a wrong checksum was torn before the data changed.
async fn roll_back(data: &File, journal: &File) -> io::Result<()> {
    let saved = fs::read("journal").await?;
    if Bug::FragileRecovery.is_planted() {
        clear(journal).await?;
    }
    if let Some((checksum, old)) = saved.split_first_chunk()
        && crc32fast::hash(old).to_le_bytes() == *checksum
    {
        overwrite(data, old).await?;
    }
    clear(journal).await
}

async fn save_old_value(journal: &File, old: &[u8]) -> io::Result<()> {
    if Bug::NoJournal.is_planted() {
        return Ok(());
    }
    journal.write_all_at(&[&crc32fast::hash(old).to_le_bytes(), old].concat(), 0).await?;
    if Bug::UnsyncedJournal.is_planted() { Ok(()) } else { journal.sync_data().await }
}

async fn overwrite(data: &File, value: &[u8]) -> io::Result<()> {
    data.write_all_at(value, 0).await?;
    data.set_len(value.len() as u64).await?;
    data.sync_data().await
}

async fn clear(journal: &File) -> io::Result<()> {
    journal.set_len(0).await?;
    if Bug::UnsyncedTruncation.is_planted() { Ok(()) } else { journal.sync_data().await }
}
