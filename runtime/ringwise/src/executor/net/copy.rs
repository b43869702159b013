//! Relays between two streams. Each chunk moves from one connection to the other, so an idle relay has no buffer. Bulk data
//! does not leave the kernel.

use super::connection::CHUNK_MAX;
use super::stream::{Owner, TcpStream};
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, ready};

/// Copies the input of each stream to the other, and passes on half-closes. Returns the numbers of bytes from `a` and from `b` once both
/// inputs have ended. Dropping the future loses no bytes.
///
/// # Errors
/// Fails if either connection fails. To pass the failure on, [abort](TcpStream::abort) both streams.
pub async fn copy_bidirectional(a: &mut TcpStream, b: &mut TcpStream) -> io::Result<(u64, u64)> {
    let mut counts = (0, 0);
    poll_fn(|cx| {
        let forward = poll_copy(&a.0, &b.0, &mut counts.0, cx);
        let backward = poll_copy(&b.0, &a.0, &mut counts.1, cx);
        match (forward, backward) {
            (Poll::Ready(forward), Poll::Ready(backward)) => {
                Poll::Ready(forward.and(backward).map(|()| counts))
            }
            // The last input of a failed connection is passed on first, because it may explain the failure.
            (Poll::Ready(Err(error)), _) if is_drained(&b.0) => Poll::Ready(Err(error)),
            (_, Poll::Ready(Err(error))) if is_drained(&a.0) => Poll::Ready(Err(error)),
            (_, _) => Poll::Pending,
        }
    })
    .await
}

fn is_drained(stream: &Owner) -> bool {
    let connection = stream.connection.borrow();
    !connection.has_input() && !connection.is_draining()
}

/// Copies in one direction. After the copy has ended, each further call returns the same result.
fn poll_copy(from: &Owner, to: &Owner, count: &mut u64, cx: &Context<'_>) -> Poll<io::Result<()>> {
    loop {
        if from.connection.borrow().may_receive() {
            let spliced = ready!(from.change(|from| to.change(|to| from.poll_splice(to, cx.waker()))))?;
            *count += spliced as u64;
            if spliced > 0 {
                continue;
            }
        }
        if ready!(from.poll_input(1, cx, |input| input.bytes().is_empty()))? {
            return to.poll_shutdown(cx);
        }
        ready!(to.poll_writable(cx))?;
        let chunk = from.change(|connection| connection.input.take_buffer(CHUNK_MAX));
        *count += chunk.len() as u64;
        to.change(|connection| connection.write(chunk));
    }
}
