//! Reads all data of a server through RESP, with the deadlines of keys and fields.

use crate::model::{Data, Entry, Field, Value};
use crate::resp::{Bytes, Command, Connection, Reply, Request};
use dht::Dht;
use sim::Simulation;

/// The commands that read a key. Of the last three, two fail with `WRONGTYPE`.
const READS: [&str; 4] = ["PEXPIRETIME", "GET", "HGETALL", "LRANGE 0 -1"];

/// Returns the data of a server to which no client is writing.
pub(crate) fn dump(simulation: &mut Simulation<Dht>) -> Data {
    let mut connection = Connection::open(simulation);
    let mut data = Data::default();
    for (index, database) in data.iter_mut().enumerate() {
        let listing = [Request::command(&format!("SELECT {index}")), Request::command("KEYS *")];
        let keys: Vec<Bytes> =
            connection.ask(simulation, &listing)[1].items().iter().map(Reply::bytes).collect();
        let reads: Vec<Request> =
            keys.iter().flat_map(|key| READS.map(|read| with_key(read, key, []))).collect();
        for (key, replies) in keys.iter().zip(connection.ask(simulation, &reads).chunks(READS.len())) {
            let value = match &replies[1..] {
                [Reply::Bulk(value), Reply::Error(_), Reply::Error(_)] => Value::String(value.clone()),
                [Reply::Error(_), pairs, Reply::Error(_)] => hash(simulation, &mut connection, key, pairs),
                [Reply::Error(_), Reply::Error(_), list] => {
                    Value::List(list.items().iter().map(Reply::bytes).collect())
                }
                _ => panic!("KEYS lists {key:?}, but reading it returns {replies:?}"),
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
    let mut lines = Vec::new();
    for (index, (expected, found)) in expected.iter().zip(found).enumerate() {
        let unexpected = found.keys().filter(|key| expected.get(key).is_none());
        for key in expected.keys().chain(unexpected).filter(|key| expected.get(key) != found.get(key)) {
            let [expected, found] = [expected, found].map(|database| format!("{:?}", database.get(key)));
            lines.push(format!(
                "{key:?} of database {index}:\n  expected {expected:.600}\n  found    {found:.600}"
            ));
        }
    }
    lines
}

fn hash(simulation: &mut Simulation<Dht>, connection: &mut Connection, key: &Bytes, pairs: &Reply) -> Value {
    let fields = pairs.pairs();
    assert_eq!(2 * fields.len(), pairs.items().len(), "{key:?} has a field twice");
    let request = with_key(&format!("HPEXPIRETIME FIELDS {}", fields.len()), key, fields.keys().cloned());
    let deadlines = connection.ask(simulation, &[request]).remove(0);
    let fields = fields.into_iter().zip(deadlines.items());
    Value::Hash(
        fields.map(|((name, value), at)| (name, Field { value, deadline_ms: deadline_ms(at) })).collect(),
    )
}

/// Builds a command with `key` as its first argument and `rest` as its last ones.
fn with_key(text: &str, key: &Bytes, rest: impl IntoIterator<Item = Bytes>) -> Request {
    let mut command = Command::new(text);
    command.0.insert(1, key.clone());
    command.0.extend(rest);
    Request::Command(command)
}

fn deadline_ms(reply: &Reply) -> Option<i64> {
    (reply.number() != -1).then(|| reply.number())
}
