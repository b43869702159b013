//! Stores each value in a new file with a higher number, and keeps the previous file as a backup.

use crate::bugs::Bug;
use crate::read_line;
use ringwise::fs::{self, File};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::time::system_time;
use std::io;
use std::time::UNIX_EPOCH;

const TEMPORARY: &str = "data/new";
const FILES_KEPT: usize = 2;

pub(super) async fn main() -> io::Result<()> {
    if Bug::UnsyncedParent.is_planted() {
        fs::create_dir_all("data").await?;
    } else {
        fs::create_dir_all_synced("data").await?;
    }
    let mut numbers = list().await?;
    let listener = TcpListener::bind("0.0.0.0:7000").await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        let Ok(line) = read_line(&mut client).await else { continue };
        let reply = if !line.is_empty() {
            store(&mut numbers, line.as_bytes()).await?;
            b"ok".to_vec()
        } else if let Some(&last) = numbers.last() {
            fs::read(path(last)).await?
        } else {
            Vec::new()
        };
        let _ = send(&mut client, &[&reply[..], b"\n"].concat()).await;
    }
}

fn path(number: u128) -> String {
    format!("data/{number}")
}

/// Returns the numbers of the files, the oldest first.
async fn list() -> io::Result<Vec<u128>> {
    let mut numbers = Vec::new();
    let mut entries = fs::read_dir("data").await?;
    while let Some(entry) = entries.next_entry().await? {
        numbers.extend(entry.file_name().to_string_lossy().parse::<u128>());
    }
    if !Bug::ListingOrder.is_planted() {
        numbers.sort_unstable();
    }
    Ok(numbers)
}

async fn store(numbers: &mut Vec<u128>, value: &[u8]) -> io::Result<()> {
    let number = if Bug::WallClockOrder.is_planted() {
        system_time().duration_since(UNIX_EPOCH).map_err(io::Error::other)?.as_micros()
    } else {
        numbers.last().map_or(0, |last| last + 1)
    };
    let truncates = !Bug::LeftoverFile.is_planted();
    let file = File::options().write(true).create(true).truncate(truncates).open(TEMPORARY).await?;
    file.write_all_at(value, 0).await?;
    file.sync_data().await?;
    fs::rename(TEMPORARY, path(number)).await?;
    numbers.push(number);
    if Bug::EarlyRemoval.is_planted() {
        remove_all_but(numbers, 1).await?;
    }
    fs::sync_dir("data").await?;
    remove_all_but(numbers, FILES_KEPT).await
}

async fn remove_all_but(numbers: &mut Vec<u128>, kept: usize) -> io::Result<()> {
    for number in numbers.drain(..numbers.len().saturating_sub(kept)) {
        fs::remove_file(path(number)).await?;
    }
    Ok(())
}

async fn send(client: &mut TcpStream, reply: &[u8]) -> io::Result<()> {
    if Bug::ShortWrite.is_planted() {
        client.writable().await?;
        return client.try_write(reply).map(drop);
    }
    client.write_all(reply).await
}
