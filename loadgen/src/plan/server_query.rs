//! Sends a single command to a RESP server on a separate blocking connection, before or after a run.

use super::login::Login;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use wire::Outcome;
use wire::resp::{Replies, Reply, ReplyLimits, write_request};

const REPLY_BYTES_MAX: usize = 16 << 20;

/// Logs in, sends `command`, and returns the result of calling `read` on the reply. If the login is refused, the error
/// contains the server's message.
pub(crate) fn query_server<T>(
    server: SocketAddr,
    login: &Login,
    timeout: Duration,
    command: &[&[u8]],
    read: impl FnOnce(Reply<'_>) -> T,
) -> io::Result<T> {
    let mut stream = TcpStream::connect_timeout(&server, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let mut request = login.commands().concat();
    write_request(&mut request, command);
    stream.write_all(&request)?;
    let mut replies = Replies::new(ReplyLimits::default());
    let mut received = Vec::new();
    let mut chunk = [0; 16 * 1024];
    let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
    let mut logins = login.commands().len();
    while received.len() < REPLY_BYTES_MAX {
        match replies.next(&received) {
            Outcome::Done { value: Reply::Error(why), .. } if logins > 0 => {
                return Err(invalid(&String::from_utf8_lossy(why)));
            }
            Outcome::Done { used, .. } if logins > 0 => {
                logins -= 1;
                received.drain(..used);
                continue;
            }
            Outcome::Done { value, .. } => return Ok(read(value)),
            Outcome::Partial { .. } => {}
            Outcome::Fault(_) => return Err(invalid("the reply is not valid RESP")),
        }
        let count = stream.read(&mut chunk)?;
        if count == 0 {
            return Err(invalid("the server closed the connection"));
        }
        received.extend_from_slice(&chunk[..count]);
    }
    Err(invalid("the reply is too large"))
}
