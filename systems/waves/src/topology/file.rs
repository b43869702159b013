//! Reads and writes `topology.json`, in two forms.
//!
//! A tree is nested: `{"name","port","cpu","children":[…]}`. A graph is flat:
//! `{"nodes":[{"name","port","cpu"},…],"links":[[a,b],…]}`.
//!
//! Each end of a link is a node's index, name or port. The numbers in one file are either all indices or all ports. They are read
//! as indices if every number is a valid index, or if no number is a node's port. Otherwise they are read as ports.
//!
//! By default, a node has the name `unit-INDEX`, the port 8000 + INDEX, and one CPU. Any other key is an error, because a
//! misspelt key would otherwise give a different network. Errors include a line number.

mod position;

use super::{CPU_MAX, Network, NetworkError, UNITS_MAX, UnitSpec};
use position::Part;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum size of a topology file in bytes.
pub const FILE_MAX: usize = 64 << 20;

/// The JSON parser refuses objects and lists that are nested more deeply.
const DEPTH_MAX: isize = 127;

const GRAPH_KEYS: &[&str] = &["nodes", "links"];
const NODE_KEYS: &[&str] = &["name", "port", "cpu"];
/// The value of `load` is not used. The key is accepted so that the tree which `GET /echo` returns is a valid topology.
const TREE_KEYS: &[&str] = &["name", "port", "cpu", "children", "load"];

/// Why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileError {
    /// The file is not text, is not JSON, or is nested deeper than 127 levels. Holds the parser's message, with line
    /// and column.
    NotJson(String),
    /// A value has the wrong type, or is out of range.
    InvalidValue(String),
    /// The units and links do not make a network.
    Network(NetworkError),
    /// Wraps one of the other errors, and adds the number of the line on which it occurred.
    At(usize, Box<Self>),
}

impl std::error::Error for FileError {}

impl core::fmt::Display for FileError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::NotJson(why) | Self::InvalidValue(why) => f.write_str(why),
            Self::Network(error) => error.fmt(f),
            Self::At(line, error) => write!(f, "line {line}: {error}"),
        }
    }
}

impl From<NetworkError> for FileError {
    fn from(error: NetworkError) -> Self {
        Self::Network(error)
    }
}

/// Decodes a file as UTF-8, or as UTF-16 if it has a UTF-16 byte order mark. Windows PowerShell writes UTF-16 files
/// when output is redirected with `>`.
///
/// # Errors
/// Fails for any other encoding, because guessing could silently change names.
pub fn decode(bytes: &[u8]) -> Result<String, FileError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a byte order mark is decoded as UTF-8 with many NULs.
    let is_undecodable = |letter| letter == '\0' || (has_errors && letter == char::REPLACEMENT_CHARACTER);
    let Some(index) = text.lines().position(|line| line.contains(is_undecodable)) else {
        return Ok(text.into_owned());
    };
    let error = FileError::NotJson("invalid UTF-8; save the file as UTF-8".to_owned());
    Err(FileError::At(index + 1, Box::new(error)))
}

/// Parses any JSON value in which no object repeats a key.
pub(crate) fn parse(text: &str) -> Result<Value, FileError> {
    let value = serde_json::from_str(text).map_err(|error| {
        let advice = if is_too_deep(text) { "; the tree is too deep, so write it as a graph" } else { "" };
        FileError::NotJson(format!("{error}{advice}"))
    })?;
    match position::repeated_key(text) {
        None => Ok(value),
        Some((line, key)) => {
            Err(FileError::At(line, Box::new(invalid(&format!("the key {key} is given twice")))))
        }
    }
}

/// Returns whether brackets are nested more deeply than [`DEPTH_MAX`]. Brackets in strings count too, which is precise enough for advice.
fn is_too_deep(text: &str) -> bool {
    let mut depth = 0;
    text.bytes().any(|byte| {
        depth += isize::from(b"[{".contains(&byte)) - isize::from(b"]}".contains(&byte));
        depth > DEPTH_MAX
    })
}

/// Reads a network in either form.
///
/// # Errors
/// Returns a [`FileError`] if the text is not valid JSON or does not describe a valid network.
pub fn read(text: &str) -> Result<Network, FileError> {
    let value = parse(text)?;
    let Value::Object(object) = &value else {
        return Err(FileError::InvalidValue("the topology must be a JSON object".into()));
    };
    let has_any = |keys: &[&str]| keys.iter().any(|key| object.contains_key(*key));
    let network = match object.keys().next() {
        _ if has_any(GRAPH_KEYS) => graph(object),
        Some(key) if !has_any(TREE_KEYS) => {
            let forms = r#"a topology has "nodes" and "links", or "name" and "children""#;
            Err((vec![Part::Key(key)], invalid(&format!("unknown key {key:?}: {forms}"))))
        }
        _ => tree(object),
    };
    network.map_err(|(path, error)| FileError::At(position::line(text, &path), Box::new(error)))
}

/// The JSON path of an invalid value, and its error.
type LocatedError<'a> = (Vec<Part<'a>>, FileError);

/// Fails if `object` has a key that is not in `known`. `what` describes the object, and `path` returns its JSON path.
fn check_keys<'a>(
    object: &'a Map<String, Value>,
    known: &[&str],
    what: &str,
    path: impl FnOnce() -> Vec<Part<'a>>,
) -> Result<(), LocatedError<'a>> {
    let Some(key) = object.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
    let mut path = path();
    path.push(Part::Key(key));
    Err((path, invalid(&format!("unknown key {key:?}: the keys of {what} are {}", known.join(", ")))))
}

fn invalid(what: &str) -> FileError {
    FileError::InvalidValue(what.to_owned())
}

fn tree(root: &Map<String, Value>) -> Result<Network, LocatedError<'_>> {
    let mut units = Vec::new();
    // The parent of each unit, and the unit's position among that parent's children.
    let mut parents: Vec<Option<(usize, usize)>> = Vec::new();
    // Breadth first, so that units are numbered level by level.
    let mut queue = std::collections::VecDeque::from([(root, None)]);
    while let Some((node, parent)) = queue.pop_front() {
        let index = units.len();
        parents.push(parent);
        let at = |error: FileError| (path(&parents, index), error);
        check_keys(node, TREE_KEYS, "a unit in a tree", || path(&parents, index))?;
        units.push(spec(node, index).map_err(at)?);
        if units.len() > UNITS_MAX {
            return Err(at(NetworkError::TooLarge.into()));
        }
        let children = match node.get("children") {
            None | Some(Value::Null) => continue,
            Some(children) => children.as_array().ok_or_else(|| at(invalid("children must be a list")))?,
        };
        for (position, child) in children.iter().enumerate() {
            let child = child.as_object().ok_or_else(|| at(invalid("each child must be an object")))?;
            queue.push_back((child, Some((index, position))));
        }
    }
    let links = parents.iter().zip(0..).filter_map(|(parent, index)| Some(((*parent)?.0 as u32, index)));
    let links: Vec<(u32, u32)> = links.collect();
    Network::new(units.clone(), &links)
        .map_err(|error| (path(&parents, faulty_unit(&error, &units).unwrap_or(0)), error.into()))
}

/// Returns the JSON path from the root to a unit.
fn path(parents: &[Option<(usize, usize)>], mut unit: usize) -> Vec<Part<'static>> {
    let mut path = Vec::new();
    while let Some((parent, position)) = parents[unit] {
        path.extend([Part::Index(position), Part::Key("children")]);
        unit = parent;
    }
    path.reverse();
    path
}

fn graph(root: &Map<String, Value>) -> Result<Network, LocatedError<'_>> {
    check_keys(root, GRAPH_KEYS, "a graph", Vec::new)?;
    let node_at = |index: usize| vec![Part::Key("nodes"), Part::Index(index)];
    let link_at = |index: usize| vec![Part::Key("links"), Part::Index(index)];
    let nodes = root
        .get("nodes")
        .and_then(Value::as_array)
        .ok_or_else(|| (vec![Part::Key("nodes")], invalid("nodes must be a list")))?;
    if nodes.len() > UNITS_MAX {
        return Err((vec![Part::Key("nodes")], NetworkError::TooLarge.into()));
    }
    let mut units = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        let unit = match node {
            Value::Object(node) => {
                check_keys(node, NODE_KEYS, "a node", || node_at(index))?;
                spec(node, index)
            }
            Value::String(name) => {
                spec(&Map::new(), index).map(|unit| UnitSpec { name: name.clone(), ..unit })
            }
            _ => Err(invalid("a node must be an object or a name")),
        };
        units.push(unit.map_err(|error| (node_at(index), error))?);
    }
    let none = Vec::new();
    let links = match root.get("links") {
        None => &none,
        Some(links) => {
            links.as_array().ok_or_else(|| (vec![Part::Key("links")], invalid("links must be a list")))?
        }
    };
    let mut pairs: Vec<[&Value; 2]> = Vec::with_capacity(links.len());
    for (index, link) in links.iter().enumerate() {
        let Some([a, b]) = link.as_array().map(Vec::as_slice) else {
            return Err((link_at(index), invalid(&format!("a link must be a pair [a, b], not {link}"))));
        };
        pairs.push([a, b]);
    }
    let numbers: Vec<u64> = pairs.iter().flatten().filter_map(|end| end.as_u64()).collect();
    let ports: BTreeSet<u64> = units.iter().map(|unit| unit.port.into()).collect();
    let are_indexes = numbers.iter().all(|number| *number < units.len() as u64)
        || numbers.iter().all(|number| !ports.contains(number));
    // A link refers to a node by name or by number. This map leads from the JSON text of each such reference to the node's index.
    // The value is `None` if several nodes match.
    let mut ends: BTreeMap<String, Option<u32>> = BTreeMap::new();
    for (unit, index) in units.iter().zip(0..) {
        let number = if are_indexes { index } else { u32::from(unit.port) };
        for end in [json!(unit.name).to_string(), number.to_string()] {
            ends.entry(end).and_modify(|node| *node = None).or_insert(Some(index));
        }
    }
    let mut links = Vec::with_capacity(pairs.len());
    for (index, [a, b]) in pairs.into_iter().enumerate() {
        let find = |end: &Value| {
            let found = ends.get(&end.to_string()).copied();
            let fault = if found.is_some() { "matches more than one node" } else { "matches no node" };
            let wrong = || (link_at(index), invalid(&format!("a link ends at {end}, which {fault}")));
            found.flatten().ok_or_else(wrong)
        };
        links.push((find(a)?, find(b)?));
    }
    Network::new(units.clone(), &links).map_err(|error| {
        let is_bad = |link: &(u32, u32)| error == NetworkError::BadLink(link.0, link.1);
        let link = links.iter().position(is_bad);
        let at = link.map(link_at).or_else(|| faulty_unit(&error, &units).map(node_at));
        (at.unwrap_or_default(), error.into())
    })
}

/// The unit that an error is about.
fn faulty_unit(error: &NetworkError, units: &[UnitSpec]) -> Option<usize> {
    let mut all = units.iter().enumerate();
    let found = match error {
        NetworkError::Empty | NetworkError::TooLarge | NetworkError::BadLink(..) => None,
        // Report the second unit with this port.
        NetworkError::DuplicatePort(port) => all.filter(|(_, unit)| unit.port == *port).nth(1),
        NetworkError::BadCpu(name) => {
            all.find(|(_, unit)| unit.name == *name && !(1..=CPU_MAX).contains(&unit.cpu))
        }
        NetworkError::BadName(name) => all.find(|(_, unit)| unit.name == *name),
    };
    found.map(|(index, _)| index)
}

fn spec(node: &Map<String, Value>, index: usize) -> Result<UnitSpec, FileError> {
    let name = match node.get("name") {
        None => format!("unit-{index}"),
        Some(Value::String(name)) => name.clone(),
        Some(other) => return Err(FileError::InvalidValue(format!("a name must be a string, not {other}"))),
    };
    let number = |key: &str, default: u64, max: u64| match node.get(key) {
        None => Ok(default),
        Some(value) => value.as_u64().filter(|number| *number <= max).ok_or_else(|| {
            FileError::InvalidValue(format!("{key} of {name:?} must be a number up to {max}, not {value}"))
        }),
    };
    let port = number("port", 8000 + index as u64, u64::from(u16::MAX))? as u16;
    let cpu = number("cpu", 1, u64::from(u32::MAX))? as u32;
    Ok(UnitSpec { name, port, cpu })
}

/// Serializes the network in the graph form, which [`read`] accepts.
#[must_use]
pub fn write(network: &Network) -> String {
    let nodes =
        network.units().iter().map(|unit| json!({"name": unit.name, "port": unit.port, "cpu": unit.cpu}));
    let nodes: Vec<String> = nodes.map(|node| node.to_string()).collect();
    let links: Vec<String> = network.links().iter().map(|(a, b)| format!("[{},{}]", a.0, b.0)).collect();
    format!("{{\"nodes\":[\n{}\n],\"links\":[\n{}\n]}}\n", nodes.join(",\n"), links.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{UnitId, plain_units};

    const TREE: &str = r#"{"name":"a","port":8000,"cpu":4,"children":[
        {"name":"b","port":8001,"cpu":2,"children":[{"name":"d","port":8003,"cpu":1,"children":[]}]},
        {"name":"c","port":8002,"cpu":2}]}"#;

    #[test]
    fn a_tree_is_numbered_level_by_level() {
        let network = read(TREE).unwrap();
        let names: Vec<&str> = network.units().iter().map(|unit| &*unit.name).collect();
        assert_eq!(names, ["a", "b", "c", "d"]);
        assert_eq!(network.children(UnitId(0)), [8001, 8002]);
        assert_eq!(network.children(UnitId(1)), [8003]);
    }

    #[test]
    fn graph_round_trips() {
        let network = Network::new(plain_units(5, 3), &[(0, 1), (3, 1), (4, 2)]).unwrap();
        assert_eq!(read(&write(&network)), Ok(network));
    }

    #[test]
    fn link_ends_are_indexes_names_or_ports() {
        #[track_caller]
        fn check(links: &str, expected: Option<&[(u32, u32)]>) {
            let text = format!(r#"{{"nodes":["a",{{"name":"b","port":9000}},"c"],"links":{links}}}"#);
            let found = read(&text).ok();
            let found = found.map(|it| it.links().iter().map(|(a, b)| (a.0, b.0)).collect::<Vec<_>>());
            assert_eq!(found.as_deref(), expected, "{links}");
        }
        check("[[0,1],[1,2]]", Some(&[(0, 1), (1, 2)]));
        check(r#"[["a","c"]]"#, Some(&[(0, 2)]));
        check("[[8000,9000]]", Some(&[(0, 1)]));
        check("[[0,9000]]", None);
        check("[[0]]", None);
        check(r#"[["a","x"]]"#, None);
        check("[[0,0]]", None);
        check("7", None);
    }

    #[test]
    fn errors_name_the_line() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            assert_eq!(read(text).unwrap_err().to_string(), expected);
        }
        check(
            "{\"nodes\":[\"a\",\n\"b\"],\"links\":[[0,1],\n[0,7]]}",
            "line 3: a link ends at 7, which matches no node",
        );
        check("{\"nodes\":[\"a\",\n{\"port\":8000}]}", "line 2: two units have port 8000");
        check(
            "{\"nodes\":[\"a\",\"b\",\"a\"],\n\"links\":[[\"a\",\"b\"]]}",
            "line 2: a link ends at \"a\", which matches more than one node",
        );
        check(
            "{\"nodes\":[\"a\"],\n\"links\":[\n[0,0]]}",
            "line 3: the link from 0 to 0 does not join two units of the network",
        );
        let child = "{\"name\":\"a\",\"children\":[{\"name\":\"b\"},\n{\"name\":\"c\",\"cpu\":0}]}";
        check(child, "line 2: unit \"c\" must have between 1 and 4096 CPUs");
        assert!(read("{\n\"nodes\": [}").unwrap_err().to_string().contains("line 2"));
    }

    #[test]
    fn unknown_or_repeated_keys_and_extra_link_ends_are_errors() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let error = read(&text.replace('\'', "\"")).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
        check("{'max_cpu':75}", r#"line 1: unknown key "max_cpu": a topology has "nodes" and "links""#);
        check(
            "{'nodes':['a'],\n'edges':[]}",
            r#"line 2: unknown key "edges": the keys of a graph are nodes, links"#,
        );
        check("{'links':[],\n'Nodes':['a']}", r#"line 2: unknown key "Nodes""#);
        check("{'nodes':['a',{'name':'b',\n'cpus':8}]}", r#"line 2: unknown key "cpus""#);
        check("{'nodes':[{'children':[]}]}", r#"line 1: unknown key "children""#);
        check("{'name':'a',\n'childs':[]}", r#"line 2: unknown key "childs""#);
        check("{'children':[{},\n{'children':[\n{'Port':9}]}]}", r#"line 3: unknown key "Port""#);
        check(
            "{'name':'name','children':[{'name':'{'}],\n'name' :'b'}",
            r#"line 2: the key "name" is given twice"#,
        );
        check("{'links':[]}", "line 1: nodes must be a list");
        check(
            "{'nodes':['a','b','c'],'links':[\n[0,1,2]]}",
            "line 2: a link must be a pair [a, b], not [0,1,2]",
        );
    }

    #[test]
    fn the_result_of_an_echo_is_a_topology() {
        assert_eq!(read(&TREE.replace(r#""cpu""#, r#""load":1,"cpu""#)).unwrap(), read(TREE).unwrap());
    }

    #[test]
    fn utf8_and_utf16_files_are_decoded() {
        let text = "\u{feff}{\r\n\"name\":\"Zürich 🌊\"}\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), &little, &big] {
            assert_eq!(read(&decode(bytes).unwrap()).unwrap().units()[0].name, "Zürich 🌊");
        }
        assert!(decode(&little[..little.len() - 1]).is_err());
        assert!(decode(&little[2..]).unwrap_err().to_string().starts_with("line 1: invalid UTF-8"));
        let latin = decode(b"{\n\"name\":\"Z\xfcrich\"}").unwrap_err();
        assert_eq!(latin.to_string(), "line 2: invalid UTF-8; save the file as UTF-8");
    }

    #[test]
    fn a_truncated_file_is_an_error_at_every_length() {
        for cut in 0..TREE.len() {
            assert!(read(&TREE[..cut]).is_err(), "{cut}");
        }
        let deep = format!("{}{}", r#"{"children":["#.repeat(200), "]}".repeat(200));
        assert!(read(&deep).unwrap_err().to_string().contains("as a graph"));
    }
}
