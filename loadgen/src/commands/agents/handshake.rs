//! The handshake between a coordinator (`loadgen run --agents`) and an agent (`loadgen agent`). If a key is configured, both sides prove
//! that they have the key before they accept any other message. The connection is not encrypted.

use super::messages::REPLY_TIMEOUT;
use crate::options::text_file::{decode_text, read_bytes};
use reactor::ExitError;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use wire::Outcome;
use wire::cluster_auth::{CHALLENGE, Challenge, End, KEY_MIN, Key, PROOF};
use wire::link::{Hello, Refusal, read_hello, write_hello};

const VERSION: u16 = 1;

pub(super) fn read_key(file: &Path) -> Result<Key, ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("--key-file {}: {why}", file.display()));
    let bytes = read_bytes(file).map_err(wrong)?;
    // Normalize a text key, so that its encoding and line endings do not matter. A binary key is used unchanged.
    let bytes = decode_text(&bytes).map_or(bytes, String::into_bytes);
    Key::new(&bytes).ok_or_else(|| wrong(format!("the key must have at least {KEY_MIN} bytes")))
}

/// Performs the handshake. A peer that rejects the handshake closes the connection without giving a reason, so the
/// error message can only suggest the likely cause.
pub(super) fn handshake(stream: &mut TcpStream, own_end: End, key: Option<&Key>) -> io::Result<()> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof, WouldBlock};
    let likely = match key {
        None => "it may require a key (--key-file)",
        Some(_) => "it may have no key or a different one (--key-file)",
    };
    exchange(stream, own_end, key).map_err(|error| match error.kind() {
        UnexpectedEof | ConnectionReset | BrokenPipe => io::Error::other(format!(
            "the peer closed the connection during the handshake: {likely}, or it may use a different protocol version"
        )),
        WouldBlock => io::Error::other(format!(
            "the handshake timed out after {} s: the peer may be busy with another run",
            REPLY_TIMEOUT.as_secs()
        )),
        _ => error,
    })
}

fn exchange(stream: &mut TcpStream, own_end: End, key: Option<&Key>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let challenge = key.map(|_| random_challenge()).transpose()?;
    let ours = Hello { system: "loadgen", version: VERSION, node: 0, core: 0, challenge };
    let mut hello = Vec::new();
    write_hello(&mut hello, &ours);
    if own_end == End::Dialler {
        stream.write_all(&hello)?;
    }
    let (mut received, mut byte) = (Vec::new(), [0]);
    let theirs = loop {
        match read_hello(&received, &ours) {
            Outcome::Done { value, .. } => break value,
            Outcome::Fault(refusal) => return Err(io::Error::other(describe(&refusal))),
            // Read one byte at a time, so that the data after the hello stays in the socket.
            Outcome::Partial { .. } => stream.read_exact(&mut byte)?,
        }
        received.push(byte[0]);
    };
    if own_end == End::Acceptor {
        stream.write_all(&hello)?;
    }
    let Some(key) = key else { return Ok(()) };
    let (dialler, acceptor, their_end) = match own_end {
        End::Dialler => (&ours, &theirs, End::Acceptor),
        End::Acceptor => (&theirs, &ours, End::Dialler),
    };
    stream.write_all(&key.proof(own_end, dialler, acceptor))?;
    let mut proof = [0; PROOF];
    stream.read_exact(&mut proof)?;
    match key.is_proved(their_end, dialler, acceptor, &proof) {
        true => Ok(()),
        false => Err(io::Error::other("the peer has a different key: give both the same --key-file")),
    }
}

/// Returns the error message for a refused handshake. The default messages refer to cluster nodes, so they are reworded
/// for agents.
fn describe(refusal: &Refusal) -> String {
    match refusal {
        Refusal::Stranger => "the peer did not send a loadgen handshake".to_owned(),
        Refusal::Keyless => "only this side has a key: give both the same --key-file".to_owned(),
        Refusal::Keyed => "only the peer has a key: give both the same --key-file".to_owned(),
        other => other.to_string(),
    }
}

fn random_challenge() -> io::Result<Challenge> {
    let mut bytes = [0; CHALLENGE];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Runs a handshake with these keys and returns the results of both sides.
    fn run_handshake(dialler: Option<&Key>, acceptor: Option<&Key>) -> [Result<(), String>; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        std::thread::scope(|scope| {
            let accepts = scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                handshake(&mut stream, End::Acceptor, acceptor)
            });
            let dials = handshake(&mut stream, End::Dialler, dialler);
            [dials, accepts.join().unwrap()].map(|end| end.map_err(|error| error.to_string()))
        })
    }

    #[test]
    fn a_failed_handshake_mentions_the_key() {
        let key = Key::new(b"a key of more than sixteen bytes").unwrap();
        assert_eq!(run_handshake(None, None), [Ok(()), Ok(())]);
        assert_eq!(run_handshake(Some(&key), Some(&key)), [Ok(()), Ok(())]);
        let [dials, accepts] = run_handshake(None, Some(&key));
        let expected = "closed the connection during the handshake: it may require a key";
        assert!(dials.is_err_and(|why| why.contains(expected)));
        assert!(accepts.is_err_and(|why| why.starts_with("only this side has a key")));
        let [dials, accepts] = run_handshake(Some(&key), None);
        assert!(dials.is_err_and(|why| why.contains("it may have no key or a different one (--key-file)")));
        assert!(accepts.is_err_and(|why| why.starts_with("only the peer has a key")));
    }
}
