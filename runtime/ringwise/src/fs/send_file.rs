//! Sends a part of a [`File`] to a stream.

use super::file::File;
use crate::executor::net::{BorrowedWriteHalf, TcpStream, UnixStream, WriteHalf};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::ops::Range;

macro_rules! send_file {
    ($($stream:ty),*) => {$(
        impl $stream {
            /// Sends a range of a file after the earlier output, and waits while the peer reads too slowly. It neither uses nor moves the
            /// file's cursor. If the future is dropped, it has sent an unknown part of the range.
            ///
            /// [Where it can](crate::guide::streams#sending-a-file), the kernel sends the bytes from the page cache without a copy. The peer
            /// may then also see changes that are made to the file after this call.
            ///
            /// # Errors
            /// Fails with `UnexpectedEof` if the file ends within the range, and with the errors of [`File::read_at`] and of writes.
            pub async fn send_file(&mut self, file: &File, mut range: Range<u64>) -> io::Result<()> {
                while !range.is_empty() {
                    let (offset, length) = (range.start, usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
                    let file = file.for_reading(offset, 0).await?;
                    let mut count = poll_fn(|cx| self.poll_send_file(file, offset, length, cx)).await?;
                    if count == 0 {
                        let bytes = file.read_part(Vec::new(), offset, length).await?;
                        count = bytes.len();
                        self.write_owned(bytes).await?;
                    }
                    if count == 0 {
                        return Err(ErrorKind::UnexpectedEof.into());
                    }
                    range.start += count as u64;
                }
                Ok(())
            }
        }
    )*};
}

send_file!(TcpStream, UnixStream, WriteHalf, BorrowedWriteHalf<'_>);
