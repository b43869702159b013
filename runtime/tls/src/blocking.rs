//! Blocking client connections for command-line tools.

use crate::credentials::Credentials;
use crate::errors::describe;
use rustls::{ClientConnection, Stream};
use std::io::{self, Read, Write};
use std::net::TcpStream;

/// A connection on a blocking socket, with or without TLS.
#[derive(Debug)]
pub struct BlockingStream {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl BlockingStream {
    /// Wraps a connected socket. If `credentials` is given, this performs a TLS handshake with `host`. Otherwise the connection stays
    /// unencrypted. The socket's timeouts apply to the handshake.
    ///
    /// # Errors
    /// Fails if the socket fails, or with `InvalidData` if the handshake is refused.
    pub fn new(mut socket: TcpStream, host: &str, credentials: Option<&Credentials>) -> io::Result<Self> {
        let Some(credentials) = credentials else { return Ok(Self { socket, tls: None }) };
        let (config, name) = credentials.dial_config(&machine::Tls::new(host)).map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut socket).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the TLS handshake timed out, so the port may be a plain one",
                ),
                _ => explain(error),
            })?;
        }
        Ok(Self { socket, tls: Some(Box::new(tls)) })
    }

    /// Returns the socket, for changing its options.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }
}

impl Read for BlockingStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self.tls.as_deref_mut() {
            Some(tls) => Stream::new(tls, &mut self.socket).read(into).map_err(explain),
            None => self.socket.read(into),
        }
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.tls.as_deref_mut() {
            Some(tls) => Stream::new(tls, &mut self.socket).write(bytes).map_err(explain),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tls
            .as_deref_mut()
            .map_or(Ok(()), |tls| Stream::new(tls, &mut self.socket).flush().map_err(explain))
    }
}

fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), format!("TLS failed: {}", describe(inner))),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "the peer closed the TLS connection unexpectedly")
        }
        None => error,
    }
}
