//! The file servers. For each byte from its client, a server opens a cached file, sends it in blocks and closes it.

use crate::bulk::{BLOCK, BLOCK_BYTES, Stream};
use std::io;

pub const SMALL_FILE_BYTES: usize = 4096;

pub trait FileSender: Stream {
    /// Sends a file, and returns the buffer that it has used.
    async fn send_file(&mut self, file: TestFile, buffer: Vec<u8>) -> io::Result<Vec<u8>>;
}

#[derive(Clone, Copy)]
pub struct TestFile {
    pub path: &'static str,
    pub length: usize,
    /// Whether the server may use a call of its runtime that sends a file. Ringwise and glommio have one.
    pub allows_send_file: bool,
}

impl TestFile {
    /// Creates a file in the working directory.
    pub fn create(length: usize, allows_send_file: bool) -> io::Result<Self> {
        let path = format!("runtime-bench-{}", std::process::id()).leak();
        std::fs::write(&*path, &BLOCK.repeat(length.div_ceil(BLOCK_BYTES))[..length])?;
        Ok(Self { path, length, allows_send_file })
    }

    /// Returns the offsets of the blocks, each of which fills the buffer.
    pub fn offsets(self) -> impl Iterator<Item = u64> {
        (0..self.length as u64).step_by(BLOCK_BYTES)
    }
}

pub async fn serve(mut client: impl FileSender, file: TestFile) -> io::Result<()> {
    let mut request = vec![0; 16];
    let mut buffer = vec![0; file.length.min(BLOCK_BYTES)];
    loop {
        let count;
        (count, request) = client.receive(request).await;
        if count? == 0 {
            return Ok(());
        }
        buffer = client.send_file(file, buffer).await?;
    }
}
