//! Requests an RDB file from a running server with SYNC, as `redis-cli --rdb` does, and copies it to the output.

use super::download_error::DownloadError;
use crate::exchange::connection::Connection;
use dht::rdb::crc64;
use reactor::ExitError;
use std::io::Write;
use wire::resp::write_request;

/// The server sends one line before the file. Reading stops if that line has not ended after this many bytes.
const LINE_MAX: usize = 4096;
const HEADER_BYTES: usize = 9;
const CHECKSUM_BYTES: usize = 8;

/// How a server indicates the end of the file.
enum Framing {
    Length(u64),
    /// The server sends these bytes after the last byte of the file.
    EndMark(Vec<u8>),
}

/// Writes the server's file to `output`, and returns its length. The final checksum is written only if it is correct.
pub(super) fn copy(server: &mut Connection, output: &mut impl Write) -> Result<u64, DownloadError> {
    request_file(server)?;
    let mut received = Vec::new();
    let framing = read_framing(server, &mut received)?;
    let held_back = CHECKSUM_BYTES + if let Framing::EndMark(mark) = &framing { mark.len() } else { 0 };
    let (mut written, mut checksum) = (0, 0);
    loop {
        let is_complete = match &framing {
            Framing::Length(length) => {
                // The commands that an older server sends after the file are dropped.
                received.truncate(usize::try_from(length - written).unwrap_or(usize::MAX));
                written + received.len() as u64 == *length
            }
            Framing::EndMark(mark) => received.ends_with(mark),
        };
        let part = &received[..received.len().saturating_sub(held_back)];
        output.write_all(part)?;
        checksum = crc64(checksum, part);
        written += part.len() as u64;
        received.drain(..part.len());
        if is_complete {
            break;
        }
        server.receive_bytes(&mut received)?;
    }
    // A server with `rdbchecksum no` sends zero as the checksum.
    let is_correct = |sent: &&[u8; CHECKSUM_BYTES]| [0, checksum].contains(&u64::from_le_bytes(**sent));
    let Some(sent) = received.first_chunk().filter(is_correct) else {
        return Err(DownloadError::WrongChecksum);
    };
    output.write_all(sent)?;
    Ok(written + CHECKSUM_BYTES as u64)
}

/// Returns the header of the server's file, such as `REDIS0010`, and closes the connection without reading the rest of the file.
pub(super) fn header(mut server: Connection) -> Result<Vec<u8>, DownloadError> {
    request_file(&mut server)?;
    let mut received = Vec::new();
    read_framing(&mut server, &mut received)?;
    while received.len() < HEADER_BYTES {
        server.receive_bytes(&mut received)?;
    }
    Ok(received[..HEADER_BYTES].to_vec())
}

fn request_file(server: &mut Connection) -> Result<(), ExitError> {
    // An older server rejects these options, and sends the file all the same.
    server.call(&[b"REPLCONF", b"capa", b"eof"], |_| ())?;
    server.call(&[b"REPLCONF", b"rdb-only", b"1"], |_| ())?;
    // Unless the client announces a version, Valkey 9 writes an older RDB format, and then fails at the first hash that has
    // expiring fields.
    server.call(&[b"REPLCONF", b"version", b"9.0.0"], |_| ())?;
    let mut request = Vec::new();
    write_request(&mut request, &[b"SYNC"]);
    server.send(|socket| socket.write_all(&request))
}

/// Reads the line that precedes the file, and leaves the later bytes in `received`.
fn read_framing(server: &mut Connection, received: &mut Vec<u8>) -> Result<Framing, DownloadError> {
    let line: Vec<u8> = loop {
        // Redis sends line feeds while it prepares the file.
        received.drain(..received.iter().take_while(|byte| **byte == b'\n').count());
        match received.iter().position(|byte| *byte == b'\n') {
            Some(end) => break received.drain(..=end).collect(),
            None if received.len() > LINE_MAX => break received[..LINE_MAX].to_vec(),
            None => server.receive_bytes(received)?,
        }
    };
    let line = line.trim_ascii_end();
    let framing = match line.strip_prefix(b"$EOF:") {
        Some(mark) => (!mark.is_empty()).then(|| Framing::EndMark(mark.to_vec())),
        None => line
            .strip_prefix(b"$")
            .and_then(|digits| str::from_utf8(digits).ok()?.parse().ok())
            .map(Framing::Length),
    };
    framing.ok_or_else(|| {
        let reply = line.strip_prefix(b"-").unwrap_or(line).escape_ascii();
        DownloadError::Refused(reply.to_string())
    })
}
