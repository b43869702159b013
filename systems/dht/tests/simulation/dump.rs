//! Reads all data of a server through RESP, with the deadlines of keys and fields.

use crate::model::{Data, Entry, Field, Group, Stream, Value};
use crate::resp::{Bytes, Command, Connection, Reply, Request};
use machine::Service;
use sim::Simulation;

/// The commands that are sent for each key. The first reads the key's deadline. Each of the others reads one type of value, so one of them
/// succeeds and the rest fail with `WRONGTYPE`.
const READS: [&str; 7] =
    ["PEXPIRETIME", "GET", "HGETALL", "LRANGE 0 -1", "SMEMBERS", "ZRANGE 0 -1 WITHSCORES", "XRANGE - +"];

/// Returns the data of a server to which no client is writing.
pub(crate) fn dump(simulation: &mut Simulation<impl Service>) -> Data {
    let connection = Connection::open(simulation);
    dump_through(simulation, connection)
}

/// Like [`dump`], for the server at the other end of `connection`.
pub(crate) fn dump_through(simulation: &mut Simulation<impl Service>, mut connection: Connection) -> Data {
    let mut data = Data::default();
    for (index, database) in data.iter_mut().enumerate() {
        let listing = [Request::command(&format!("SELECT {index}")), Request::command("KEYS *")];
        let keys: Vec<Bytes> =
            connection.ask(simulation, &listing)[1].items().iter().map(Reply::bytes).collect();
        let reads: Vec<Request> =
            keys.iter().flat_map(|key| READS.map(|read| with_key(read, key, []))).collect();
        for (key, replies) in keys.iter().zip(connection.ask(simulation, &reads).chunks(READS.len())) {
            let Some((kind, content)) =
                replies[1..].iter().enumerate().find(|(_, reply)| !matches!(reply, Reply::Error(_)))
            else {
                panic!("KEYS lists {key:?}, but reading it returns {replies:?}")
            };
            let strings = || content.items().iter().map(Reply::bytes);
            let value = match READS[1 + kind] {
                "GET" => Value::String(content.bytes()),
                "HGETALL" => hash(simulation, &mut connection, key, content),
                "LRANGE 0 -1" => Value::List(strings().collect()),
                "SMEMBERS" => Value::Set(strings().collect()),
                "XRANGE - +" => stream(simulation, &mut connection, key, content),
                _ => Value::SortedSet(
                    content.items().chunks(2).map(|pair| (pair[0].bytes(), pair[1].number())).collect(),
                ),
            };
            assert!(database.get(key).is_none(), "KEYS lists {key:?} twice");
            database.insert(key, Entry { value, deadline_ms: deadline_ms(&replies[0]) });
        }
    }
    simulation.finish(connection.client);
    data
}

/// Describes the keys in which two sets of data differ.
pub(crate) fn differences(expected: &Data, found: &Data) -> Vec<String> {
    let describe = |(index, key): (usize, &Bytes)| {
        let [expected, found] = [expected, found].map(|data| format!("{:?}", data[index].get(key)));
        format!("{key:?} of database {index}:\n  expected {expected:.600}\n  found    {found:.600}")
    };
    differing_keys(expected, found).map(describe).collect()
}

/// Returns the keys whose entries differ, each with the number of its database.
pub(crate) fn differing_keys<'a>(
    expected: &'a Data,
    found: &'a Data,
) -> impl Iterator<Item = (usize, &'a Bytes)> {
    expected.iter().zip(found).enumerate().flat_map(|(index, (expected, found))| {
        let unexpected = found.keys().filter(|key| expected.get(key).is_none());
        let keys = expected.keys().chain(unexpected);
        keys.filter(|key| expected.get(key) != found.get(key)).map(move |key| (index, key))
    })
}

fn hash(
    simulation: &mut Simulation<impl Service>,
    connection: &mut Connection,
    key: &Bytes,
    pairs: &Reply,
) -> Value {
    let fields = pairs.pairs();
    assert_eq!(2 * fields.len(), pairs.items().len(), "{key:?} has a field twice");
    let request = with_key(&format!("HPEXPIRETIME FIELDS {}", fields.len()), key, fields.keys().cloned());
    let deadlines = connection.ask(simulation, &[request]).remove(0);
    let fields = fields.into_iter().zip(deadlines.items());
    Value::Hash(
        fields.map(|((name, value), at)| (name, Field { value, deadline_ms: deadline_ms(at) })).collect(),
    )
}

fn stream(
    simulation: &mut Simulation<impl Service>,
    connection: &mut Connection,
    key: &Bytes,
    entries: &Reply,
) -> Value {
    let mut command = Command::new("XINFO STREAM FULL COUNT 0");
    command.0.insert(2, key.clone());
    let info = connection.ask(simulation, &[Request::Command(command)]).remove(0);
    let group = field(&info, "groups").items().first().map(|group| {
        let pending = field(group, "pending").items().iter().map(Reply::items);
        Group {
            last_id: id_number(field(group, "last-delivered-id")),
            pending: pending.map(|entry| (id_number(&entry[0]), entry[1].bytes())).collect(),
        }
    });
    let entries = entries.items().iter().map(Reply::items);
    let entries = entries
        .map(|entry| (id_number(&entry[0]), entry[1].items().iter().map(Reply::bytes).collect()))
        .collect();
    Value::Stream(Stream { entries, last_id: id_number(field(&info, "last-generated-id")), group })
}

fn field<'a>(map: &'a Reply, name: &str) -> &'a Reply {
    &map.items().chunks(2).find(|pair| *pair[0].bytes() == *name.as_bytes()).expect("the field exists")[1]
}

/// Converts a stream ID to a number. The model knows only IDs with the sequence number 0, and such an ID is converted to its time part.
/// `XADD *` also generates other IDs, and each of those gets a distinct number too.
fn id_number(id: &Reply) -> i64 {
    let text = String::from_utf8_lossy(&id.bytes()).into_owned();
    let (time, sequence) = text.split_once('-').expect("an ID has two parts");
    time.parse::<i64>().expect("a time") + (sequence.parse::<i64>().expect("a sequence number") << 44)
}

/// Builds a command with `key` as its first argument and `rest` as its last arguments.
fn with_key(text: &str, key: &Bytes, rest: impl IntoIterator<Item = Bytes>) -> Request {
    let mut command = Command::new(text);
    command.0.insert(1, key.clone());
    command.0.extend(rest);
    Request::Command(command)
}

fn deadline_ms(reply: &Reply) -> Option<i64> {
    (reply.number() != -1).then(|| reply.number())
}

#[test]
fn fuzz_corpus_passes() {
    crate::corpus_files::replay("rdb", crate::rdb_oracle::check);
}
