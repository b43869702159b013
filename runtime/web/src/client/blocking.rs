//! Requests over a blocking stream, for command-line programs. A service must not use this module, because a request would block the core.

use super::config::ClientConfig;
use super::decoder::ResponseDecoder;
use super::request::ClientRequest;
use machine::{DisconnectReason, Input, Instant};
use std::io::{self, ErrorKind, Read, Write};

/// One read from the stream takes at most this many bytes. The next read happens only after the caller has consumed the buffered body, so
/// this also limits how much of the body is buffered.
const READ_MAX: usize = 16 * 1024;

/// A response whose body is streamed through [`Read`]. A truncated body causes `UnexpectedEof`. This type has no timeout and no limit on
/// the body's size, so the caller must set the stream's timeouts and limit how much it reads.
#[derive(Debug)]
pub struct BlockingResponse<S> {
    stream: S,
    decoder: ResponseDecoder,
    unread: Vec<u8>,
    is_complete: bool,
}

impl<S: Read + Write> BlockingResponse<S> {
    /// Sends a request and reads the head of the response. The request has `Connection: close`, so the stream cannot be used for another
    /// request.
    ///
    /// # Errors
    /// Returns `InvalidInput` for an invalid request. Also fails if the stream fails or the response is malformed.
    pub fn fetch(mut stream: S, request: ClientRequest) -> io::Result<Self> {
        let request = request.header("Connection", "close").body_max(usize::MAX);
        stream.write_all(
            &request.to_bytes().map_err(|error| io::Error::new(ErrorKind::InvalidInput, error))?,
        )?;
        let decoder = request.decoder(&ClientConfig::default());
        let mut response = Self { stream, decoder, unread: Vec::new(), is_complete: false };
        while response.status() == 0 {
            response.receive()?;
        }
        Ok(response)
    }
}

impl<S: Read> BlockingResponse<S> {
    /// Returns the status code.
    pub fn status(&self) -> u16 {
        self.decoder.response.status
    }

    /// Returns the value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.decoder.response.header(name)
    }

    /// Returns the stream, for changing its timeouts.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    fn receive(&mut self) -> io::Result<()> {
        let mut buffer = [0; READ_MAX];
        match self.stream.read(&mut buffer) {
            Ok(0) => {
                let outcome = self.decoder.end(DisconnectReason::Closed);
                outcome.map_err(|error| io::Error::new(ErrorKind::UnexpectedEof, error))?;
                self.is_complete = true;
            }
            Ok(count) => {
                self.unread.extend_from_slice(&buffer[..count]);
                let mut input = Input::lent(&self.unread, Instant::ZERO, None);
                self.is_complete = self.decoder.read(&mut input).map_err(io::Error::other)?;
                self.unread = input.bytes().to_vec();
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl<S: Read> Read for BlockingResponse<S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.decoder.response.body.is_empty() && !self.is_complete {
            self.receive()?;
        }
        let body = &mut self.decoder.response.body;
        let count = body.as_slice().read(into)?;
        body.drain(..count);
        Ok(count)
    }
}
