//! The servers for large transfers, which are the same for all runtimes. One byte requests or confirms each transfer.

use std::io;
use std::sync::LazyLock;

pub const TRANSFER_BYTES: usize = 4 << 20;
/// The size of each read and write.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// A transfer repeats this block.
pub static BLOCK: LazyLock<Vec<u8>> =
    LazyLock::new(|| (0..BLOCK_BYTES).map(|index| (index % 251) as u8).collect());

/// The server's part in a transfer.
#[derive(Clone, Copy)]
pub enum Direction {
    Receive,
    /// One `read_exact` receives the whole transfer.
    ReceiveExact,
    Send,
}

/// The buffer is passed by value, because some runtimes lend it to the kernel.
pub trait Stream {
    async fn receive(&mut self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>);
    async fn receive_exact(&mut self, buffer: Vec<u8>) -> io::Result<Vec<u8>>;
    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()>;
}

pub async fn serve(mut client: impl Stream, direction: Direction) -> io::Result<()> {
    if let Direction::ReceiveExact = direction {
        return receive_messages(client).await;
    }
    let mut buffer = vec![0; BLOCK_BYTES];
    let mut total: usize = 0;
    loop {
        let count;
        (count, buffer) = client.receive(buffer).await;
        match (count?, direction) {
            (0, _) => return Ok(()),
            (count, Direction::Receive | Direction::ReceiveExact) => {
                total += count;
                if total.is_multiple_of(TRANSFER_BYTES) {
                    client.send(&BLOCK[..1]).await?;
                }
            }
            (_, Direction::Send) => {
                for _ in 0..TRANSFER_BYTES / BLOCK_BYTES {
                    client.send(&BLOCK).await?;
                }
            }
        }
    }
}

async fn receive_messages(mut client: impl Stream) -> io::Result<()> {
    let mut buffer = vec![0; TRANSFER_BYTES];
    loop {
        buffer = match client.receive_exact(buffer).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            result => result?,
        };
        client.send(&BLOCK[..1]).await?;
    }
}
