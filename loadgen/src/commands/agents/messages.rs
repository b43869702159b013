//! The messages between a coordinator (`loadgen run --agents`) and an agent (`loadgen agent`), sent as length-prefixed JSON. The names in
//! the JSON are fixed by version 1 of this protocol, which is why some variants have a `serde(rename)`.

use crate::measurement::Statistics;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The timeout for the handshake, and for replies that the peer can send immediately.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the agents have to open their connections to the target and to preload every key.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(900);
/// The maximum message size. It is large enough for a four-hour timeline with one histogram per second.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToAgent {
    /// The arguments of `loadgen run`, and the seed.
    #[serde(rename = "Order")]
    Run(Vec<String>, u64),
    /// The index of the agent's first core, and the total number of cores of all agents.
    #[serde(rename = "Begin")]
    Prepare(u16, u16),
    #[serde(rename = "Go")]
    Start,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromAgent {
    /// The agent accepts the run. The value is its number of cores.
    Ready(u16),
    #[serde(rename = "No")]
    Failed(String),
    /// All cores have connected and written their keys.
    Prepared,
    /// The statistics of each core, and the utilization of the busiest core.
    #[serde(rename = "Found")]
    Finished(Vec<Statistics>, Option<f64>),
}

pub(super) fn send(stream: &mut TcpStream, message: &impl Serialize) -> Result<(), String> {
    let text = serde_json::to_vec(message).map_err(|error| error.to_string())?;
    let length = u32::try_from(text.len()).ok().filter(|_| text.len() <= MESSAGE_BYTES_MAX);
    let length = length.ok_or_else(|| format!("a message of {} bytes is too large to send", text.len()))?;
    let sent = stream.write_all(&length.to_be_bytes()).and_then(|()| stream.write_all(&text));
    sent.map_err(|error| error.to_string())
}

/// Receives a message, waiting up to `timeout` for it to begin. The buffer grows as bytes arrive, so a peer cannot
/// cause a large allocation merely by announcing a large length.
pub(super) fn receive<T: DeserializeOwned>(stream: &mut TcpStream, timeout: Duration) -> Result<T, String> {
    let wrong = |error: io::Error| match error.kind() {
        io::ErrorKind::UnexpectedEof => "the peer closed the connection".to_owned(),
        io::ErrorKind::WouldBlock => format!("no message was received for {} s", timeout.as_secs()),
        _ => error.to_string(),
    };
    stream.set_read_timeout(Some(timeout)).map_err(wrong)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).map_err(wrong)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(format!("a message of {length} bytes exceeds the limit of {MESSAGE_BYTES_MAX}"));
    }
    stream.set_read_timeout(Some(REPLY_TIMEOUT)).map_err(wrong)?;
    let mut text = Vec::new();
    stream.take(length as u64).read_to_end(&mut text).map_err(wrong)?;
    parse(&text)
}

/// Parses a message. The handshake does not carry the release, so an unsupported release is recognized by the fields that it omits.
fn parse<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|error| match error.is_data() {
        true => format!(
            "the peer's message has an unsupported format ({error}), as in releases before 0.1.6: install the same release \
             of loadgen on both machines"
        ),
        false => format!("received an invalid message: {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_of_an_old_agent_are_refused_with_the_remedy() {
        let mut message =
            serde_json::to_value(FromAgent::Finished(vec![Statistics::default()], None)).unwrap();
        assert!(parse::<FromAgent>(message.to_string().as_bytes()).is_ok());
        message["Found"][0][0].as_object_mut().unwrap().remove("arrived").unwrap();
        let error = parse::<FromAgent>(message.to_string().as_bytes()).unwrap_err();
        assert!(error.contains("releases before 0.1.6: install the same release"), "{error}");
    }

    #[test]
    fn messages_have_the_names_of_version_1() {
        let check = |message: serde_json::Result<String>, expected| assert_eq!(message.unwrap(), expected);
        let json = serde_json::to_string::<ToAgent>;
        check(json(&ToAgent::Run(vec!["t".to_owned()], 7)), r#"{"Order":[["t"],7]}"#);
        check(json(&ToAgent::Prepare(0, 2)), r#"{"Begin":[0,2]}"#);
        check(json(&ToAgent::Start), r#""Go""#);
        let json = serde_json::to_string::<FromAgent>;
        check(json(&FromAgent::Ready(2)), r#"{"Ready":2}"#);
        check(json(&FromAgent::Failed("x".to_owned())), r#"{"No":"x"}"#);
        check(json(&FromAgent::Prepared), r#""Prepared""#);
        check(json(&FromAgent::Finished(vec![], None)), r#"{"Found":[[],null]}"#);
    }
}
