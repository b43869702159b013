//! The client for large transfers, with a thread for each connection. It compares every byte that it receives.

use crate::bulk::{BLOCK, BLOCK_BYTES};
use crate::client::{Load, REPLY_TIMEOUT};
use ringwise::Result;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

pub struct BulkClient {
    /// The bytes of each request and of each reply.
    pub sizes: (usize, usize),
    pub streams: Vec<TcpStream>,
}

impl Load for BulkClient {
    fn open(&mut self, address: SocketAddr, total: usize) -> Result<u64> {
        let first = self.streams.len();
        for _ in first..total {
            let stream = TcpStream::connect(address)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
            stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
            self.streams.push(stream);
        }
        self.load(first, Duration::ZERO)
    }

    fn load(&mut self, first: usize, duration: Duration) -> Result<u64> {
        let end = Instant::now() + duration;
        let sizes = self.sizes;
        thread::scope(|scope| {
            let start = |stream| scope.spawn(move || transfer_until(stream, sizes, end));
            let threads: Vec<_> = self.streams[first..].iter().map(start).collect();
            threads.into_iter().map(|thread| Ok(thread.join().expect("a transfer has panicked")?)).sum()
        })
    }
}

/// Returns the number of transfers, which is at least one.
fn transfer_until(
    mut stream: &TcpStream,
    (request_bytes, reply_bytes): (usize, usize),
    end: Instant,
) -> io::Result<u64> {
    let blocks =
        |bytes: usize| std::iter::repeat_n(&BLOCK[..bytes.min(BLOCK_BYTES)], bytes.div_ceil(BLOCK_BYTES));
    let mut buffer = vec![0; BLOCK_BYTES];
    let mut count = 0;
    while count == 0 || Instant::now() < end {
        blocks(request_bytes).try_for_each(|block| stream.write_all(block))?;
        for expected in blocks(reply_bytes) {
            stream.read_exact(&mut buffer[..expected.len()])?;
            if !buffer.starts_with(expected) {
                return Err(io::Error::other("the server has sent wrong bytes"));
            }
        }
        count += 1;
    }
    Ok(count)
}
