//! Reads the file that lists the static nodes (`--nodes`), a fixed set of unreplicated servers that divide the keys among themselves. All
//! nodes and clients use the same file: `{"0": {"ip": "127.0.0.1", "port": 5050}, "1": {"ip": "127.0.0.1", "port": 5051}}`.
//!
//! `"port"` is the port for framed text. The optional field `"resp"` is the node's RESP port, to which other nodes redirect clients.
//! The optional field `"cores"` is its number of cores (default 1). With `ring` placement, other nodes rely on both of these fields.
//! With `md5-mod` placement, they use neither. Validation is strict, because a slightly wrong list would misplace keys without any
//! error.
//!
//! `"tls"` is a node's RESP port for TLS clients, and `"hostname"` is the name in its certificate.

use dht::TlsAddress;
use dht::nodes::{NODES_MAX, Node, Rule};
use reactor::ExitError;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// The default port for framed text.
pub(crate) const FRAME_PORT: u16 = 5050;

/// The values of `--placement`.
pub(crate) const PLACEMENTS: &[(&str, &str, Rule)] = &[
    (
        "md5-mod",
        "A key belongs to node number int(md5(key)) mod n. The client picks the node, and other nodes refuse the key",
        Rule::Md5Mod,
    ),
    (
        "ring",
        "The node that owns the key's slot. Other nodes redirect Redis clients (MOVED) and forward framed text",
        Rule::Ring,
    ),
];

/// Reads a list of nodes, indexed by ID.
///
/// # Errors
/// Status 2 if the file is unreadable or invalid.
pub(crate) fn read(file: &Path) -> Result<Vec<Node>, ExitError> {
    read_with_tls(file).map(|(nodes, _)| nodes)
}

/// Like [`read`], but also returns each node's address for TLS clients.
pub(super) fn read_with_tls(file: &Path) -> Result<(Vec<Node>, Vec<TlsAddress>), ExitError> {
    let invalid = |why: String| ExitError::misuse(format!("{}: {why}", file.display()));
    let bytes = std::fs::read(file).map_err(|error| invalid(error.to_string()))?;
    let text = cli::text::decode(&bytes).map_err(invalid)?;
    parse(&text).map_err(invalid)
}

/// Returns the ID of the node that serves framed text at `at`.
///
/// # Errors
/// Status 2 if no node has this address.
pub(crate) fn own_id(nodes: &[Node], at: SocketAddr) -> Result<u16, ExitError> {
    let found = nodes.iter().position(|node| node.frame == at);
    found.and_then(|id| u16::try_from(id).ok()).ok_or_else(|| {
        ExitError::misuse(format!(
            "no node in the list has this server's address for framed text, {at} (--listen and --frame-port); \
             select this node with --id N"
        ))
    })
}

/// This example is appended to the messages for syntax errors.
const EXAMPLE: &str = r#"a list of nodes looks like {"0": {"ip": "127.0.0.1", "port": 5050}, "1": …}"#;

fn parse(text: &str) -> Result<(Vec<Node>, Vec<TlsAddress>), String> {
    let List(entries) = serde_json::from_str(text).map_err(|error| format!("{error}; {EXAMPLE}"))?;
    if entries.is_empty() {
        return Err(format!("it names no node; {EXAMPLE}"));
    }
    if entries.len() > NODES_MAX {
        return Err(format!("it names {} nodes, but the maximum is {NODES_MAX}", entries.len()));
    }
    let mut nodes: Vec<Option<(Node, TlsAddress)>> = vec![None; entries.len()];
    for (id, entry) in &entries {
        let number: Option<usize> = id.parse().ok().filter(|number: &usize| number.to_string() == *id);
        let Some(slot) = number.and_then(|number| nodes.get_mut(number)) else {
            return Err(format!(
                "its {} nodes must have the ids 0 to {}; {id:?} is not one of them",
                entries.len(),
                entries.len() - 1
            ));
        };
        if slot.replace((entry.node(id)?, entry.tls_address()?)).is_some() {
            return Err(format!("node {id} is listed twice"));
        }
    }
    // There are as many distinct IDs as elements of `nodes`, and all IDs are in range, so every element is `Some`.
    let (nodes, tls): (Vec<Node>, _) = nodes.into_iter().flatten().unzip();
    check_distinct(&nodes)?;
    Ok((nodes, tls))
}

/// Checks that no two listeners have the same address.
fn check_distinct(nodes: &[Node]) -> Result<(), String> {
    let mut all: Vec<(SocketAddr, usize)> = nodes
        .iter()
        .enumerate()
        .flat_map(|(id, node)| [Some(node.frame), node.resp].into_iter().flatten().map(move |at| (at, id)))
        .collect();
    all.sort_unstable();
    match all.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        None => Ok(()),
        Some(pair) if pair[0].1 == pair[1].1 => Err(format!("node {} has {} twice", pair[0].1, pair[0].0)),
        Some(pair) => Err(format!("nodes {} and {} both have {}", pair[0].1, pair[1].1, pair[0].0)),
    }
}

/// One node's entry in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    ip: IpAddr,
    port: u16,
    resp: Option<u16>,
    cores: Option<u16>,
    tls: Option<u16>,
    hostname: Option<String>,
}

impl Entry {
    fn tls_address(&self) -> Result<TlsAddress, String> {
        let host = self.hostname.as_deref().map(cli::options::values::host_name).transpose()?;
        Ok(TlsAddress::new(host.map(String::from), self.tls))
    }

    fn node(&self, id: &str) -> Result<Node, String> {
        if self.port == 0 || self.resp == Some(0) || self.tls == Some(0) {
            return Err(format!("node {id} has port 0; other nodes and clients need a fixed port"));
        }
        match self.cores.unwrap_or(1) {
            0 => Err(format!("node {id} has no cores")),
            cores => Ok(Node {
                frame: SocketAddr::new(self.ip, self.port),
                resp: self.resp.map(|port| SocketAddr::new(self.ip, port)),
                cores,
            }),
        }
    }
}

/// The entries in file order. A map would hide duplicate IDs.
struct List(Vec<(String, Entry)>);

impl<'de> Deserialize<'de> for List {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Entries;
        impl<'de> Visitor<'de> for Entries {
            type Value = List;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object with an entry for each node")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<List, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(List(entries))
            }
        }
        from.deserialize_map(Entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_sorted_by_id() {
        let nodes = parse(
            r#"{"1": {"ip": "::1", "port": 5051, "cores": 2},
                "0": {"port": 5050, "ip": "127.0.0.1", "resp": 6379}}"#,
        );
        let (nodes, _) = nodes.expect("the list is valid");
        assert_eq!(nodes[0].frame, SocketAddr::from(([127, 0, 0, 1], 5050)));
        assert_eq!(nodes[0].resp, Some(SocketAddr::from(([127, 0, 0, 1], 6379))));
        assert_eq!((nodes[0].cores, nodes[1].cores), (1, 2));
        assert_eq!(own_id(&nodes, nodes[1].frame).ok(), Some(1));
        let error = own_id(&nodes, SocketAddr::from(([127, 0, 0, 1], 5051))).unwrap_err();
        assert_eq!(error.status, 2);
        assert!(error.sentence.contains("127.0.0.1:5051") && error.sentence.contains("--id"), "{error}");
    }

    #[test]
    fn invalid_lists_are_refused_with_the_cause() {
        #[track_caller]
        fn check(text: &str, words: &str) {
            let message = parse(text).expect_err(text);
            assert!(message.contains(words), "{text}\nerror: {message}");
        }
        let node = |id: &str, port: u16| format!(r#""{id}": {{"ip": "127.0.0.1", "port": {port}}}"#);
        check("", "EOF while parsing");
        check("[1]", "an entry for each node");
        check("{}", "names no node");
        check(r#"{"0": {"ip": "127.0.0.1"}}"#, "missing field `port`");
        check(r#"{"0": {"ip": "nowhere", "port": 1}}"#, "invalid IP address");
        check(r#"{"0": {"ip": "127.0.0.1", "port": 70000}}"#, "70000");
        check(r#"{"0": {"ip": "127.0.0.1", "port": 1, "core": 2}}"#, "unknown field `core`");
        check(r#"{"0": {"ip": "127.0.0.1", "port": 1, "cores": 0}}"#, "node 0 has no cores");
        check(r#"{"0": {"ip": "127.0.0.1", "port": 0}}"#, "port 0");
        check(r#"{"0": {"ip": "127.0.0.1", "port": 1, "resp": 1}}"#, "node 0 has 127.0.0.1:1 twice");
        check(&format!("{{{}, {}}}", node("0", 1), node("2", 2)), "ids 0 to 1; \"2\" is not one");
        check(&format!("{{{}, {}}}", node("0", 1), node("a", 2)), "\"a\" is not one");
        check(&format!("{{{}, {}}}", node("0", 1), node("01", 2)), "\"01\" is not one");
        check(&format!("{{{}, {}}}", node("0", 1), node("0", 2)), "node 0 is listed twice");
        check(&format!("{{{}, {}}}", node("0", 1), node("1", 1)), "nodes 0 and 1 both have 127.0.0.1:1");
    }

    #[test]
    fn a_file_may_have_a_byte_order_mark() {
        let text = "\u{feff}{\"0\": {\"ip\": \"127.0.0.1\", \"port\": 5050}}";
        let file = tempfile::NamedTempFile::new().expect("the directory is writable");
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, bytes).expect("the file is writable");
            assert_eq!(read_with_tls(file.path()).expect("the list is valid").0[0].frame.port(), 5050);
        }
    }
}
