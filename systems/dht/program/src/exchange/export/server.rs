//! Scans a running server. The keys of one SCAN are read concurrently: each round trip advances each key by one step.
//! Large collections are then read one after another, so only one of them is in memory.

use super::key_reader::{KeyReader, Progress};
use super::output::{LeftOut, Output};
use super::source::{Replied, Source, array, describe, scan_page};
use crate::exchange::connection::{Access, Connection, error_text};
use crate::exchange::refusal::{Detail, Refusal};
use reactor::ExitError;
use std::collections::VecDeque;
use std::io::Write;
use wire::resp::Reply;

/// The number of keys to request with each SCAN.
const KEYS: &[u8] = b"512";
/// Once a pipeline of requests has this many bytes, it is sent, and its replies are read before more requests follow.
const AHEAD_BYTES: usize = 64 * 1024;

/// Connects to a server, and warns if it holds only part of the keys.
pub(super) fn connect(address: &str, access: &Access<'_>) -> Result<Connection, ExitError> {
    let mut server = Connection::open(address, access)?;
    if server.check_cluster_mode()? {
        eprintln!(
            "{address} is one node of a cluster, or the port of one core, so the export has only its share of the keys; \
             export every node, at its main port"
        );
    }
    Ok(server)
}

pub(super) fn export(mut server: Connection, output: &mut Output<impl Write>) -> Result<LeftOut, ExitError> {
    include_foreign_keys(&mut server)?;
    let databases = databases_to_read(&mut server)?;
    match server.call(&[b"FUNCTION", b"LIST", b"WITHCODE"], |reply| array(reply, library_code))? {
        Ok(libraries) => libraries.iter().try_for_each(|code| output.library(code))?,
        // Redis has functions since version 7.
        Err(error) if Refusal::of(&error) == Refusal::General(Detail::UnknownCommand) => {}
        Err(error) if Refusal::of(&error).is_temporary() => {
            return Err(ExitError::unreadable(format!("the function libraries cannot be read: {error}")));
        }
        Err(error) => eprintln!("the export has no function libraries, because they cannot be read: {error}"),
    }
    let mut export =
        Export { source: Source::new(server)?, output, database: 0, left_out: LeftOut::default() };
    databases.into_iter().try_for_each(|database| export.read_database(database))?;
    Ok(export.left_out)
}

/// Sends READONLY, after which a static node also serves the keys that `md5-mod` assigns to other nodes. On a replicated node, READONLY
/// would allow stale reads, so it is not sent there. Only such a node knows the command SENTINEL, whatever the user's permissions are.
fn include_foreign_keys(server: &mut Connection) -> Result<(), ExitError> {
    let error = server.call(&[b"SENTINEL", b"MYID"], error_text)?;
    if error.is_some_and(|error| Refusal::of(&error) == Refusal::General(Detail::UnknownCommand)) {
        server.call(&[b"READONLY"], |_| ())?;
    }
    Ok(())
}

struct Export<'a, W> {
    source: Source,
    output: &'a mut Output<W>,
    database: u64,
    left_out: LeftOut,
}

impl<W: Write> Export<'_, W> {
    fn read_database(&mut self, database: u64) -> Result<(), ExitError> {
        let unreadable = |error: String| unreadable_database(database, &error);
        self.database = database;
        if database > 0
            && let Some(error) =
                self.source.server.call(&[b"SELECT", database.to_string().as_bytes()], error_text)?
        {
            return Err(unreadable(error));
        }
        // Skip an empty database, because a scan of several shards would still visit every slot. DBSIZE alone is no proof, because it
        // omits the slots of a handover that is stuck. RANDOMKEY then fails instead of returning null.
        if self.source.server.call(&[b"DBSIZE"], |reply| matches!(reply, Reply::Integer(0)))?
            && self.source.server.call(&[b"RANDOMKEY"], |reply| matches!(reply, Reply::Null))?
        {
            return Ok(());
        }
        let mut cursor = b"0".to_vec();
        loop {
            let page = self.source.server.call(&[b"SCAN", &cursor, b"COUNT", KEYS], scan_page)?;
            let (next, keys) = page.map_err(unreadable)?;
            let mut large = self.read(keys.into_iter().map(KeyReader::new).collect())?;
            while let Some(reader) = large.pop() {
                large.extend(self.read([reader].into())?);
            }
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Reads keys from the server and writes them to the output. Returns the unfinished readers of keys that turn out to be
    /// large.
    fn read(&mut self, mut readers: VecDeque<KeyReader>) -> Result<Vec<KeyReader>, ExitError> {
        let mut large = Vec::new();
        while !readers.is_empty() {
            let (mut requests, mut asked) = (Vec::new(), Vec::new());
            while requests.len() < AHEAD_BYTES
                && let Some(reader) = readers.pop_front()
            {
                reader.ask(&self.source, &mut requests);
                asked.push(reader);
            }
            self.source.server.send(|socket| socket.write_all(&requests))?;
            for mut reader in asked {
                match reader.receive(&mut self.source)? {
                    Progress::Unfinished => readers.push_back(reader),
                    Progress::Large => large.push(reader),
                    Progress::Done(commands) => self.output.key(self.database, &commands)?,
                    Progress::Gone => {}
                    Progress::OtherType(reason) => self.left_out.add_other_type(reader.key(), &reason),
                    Progress::Failed(reason) => self.left_out.add_unreadable(reader.key(), &reason),
                }
            }
        }
        Ok(large)
    }
}

/// Returns the databases that may have keys.
fn databases_to_read(server: &mut Connection) -> Result<Vec<u64>, ExitError> {
    // For most servers, INFO lists the databases that have keys. On a replicated dht node, however, INFO covers only the node's own
    // copy of one shard, which may be incomplete. The export therefore tries every database of a replicated node. Reads do see all keys,
    // because the node forwards them to its leader. Only a replicated node has the command `REPLICATION STATUS`. If the command succeeds or
    // fails with NOPERM, the server is therefore a replicated node.
    if server
        .call(&[b"REPLICATION", b"STATUS"], error_text)?
        .is_some_and(|error| Refusal::of(&error) != Refusal::NoPermission)
    {
        return server.call(&[b"INFO", b"keyspace"], databases)?;
    }
    let mut found = vec![0];
    for database in 1..=u64::from(u8::MAX) {
        match server.call(&[b"SELECT", database.to_string().as_bytes()], error_text)? {
            None => found.push(database),
            Some(error) if matches!(Refusal::of(&error), Refusal::General(_)) => break,
            // The user may not select this database. If INFO shows keys in this database or a later one, include that database anyway,
            // so that the export fails if it cannot read those keys.
            Some(error) if Refusal::of(&error) == Refusal::NoPermission => {
                let known = server.call(&[b"INFO", b"keyspace"], databases)??;
                found.extend(known.into_iter().filter(|known| *known >= database));
                break;
            }
            Some(error) => return Err(unreadable_database(database, &error)),
        }
    }
    if found.len() > 1
        && let Some(error) = server.call(&[b"SELECT", b"0"], error_text)?
    {
        return Err(unreadable_database(found[1], &error));
    }
    Ok(found)
}

fn unreadable_database(database: u64, error: &str) -> ExitError {
    ExitError::unreadable(format!("database {database} cannot be read: {error}"))
}

/// Returns the databases that have keys, from INFO lines such as `db0:keys=1,expires=0,avg_ttl=0`.
fn databases(reply: Reply<'_>) -> Result<Vec<u64>, ExitError> {
    let Reply::Bulk(text) = reply else {
        return Err(ExitError::unreadable(format!("unexpected reply to INFO keyspace: {}", describe(reply))));
    };
    let text = String::from_utf8_lossy(text);
    let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
    Ok(text.lines().filter_map(number).collect())
}

/// Returns the code from the description of a library in the reply to FUNCTION LIST WITHCODE.
fn library_code(library: Reply<'_>) -> Replied<Vec<u8>> {
    let Reply::Array(fields) = library else { return Err(describe(library)) };
    match fields.iter().skip_while(|field| !matches!(field, Reply::Bulk(b"library_code"))).nth(1) {
        Some(Reply::Bulk(code)) => Ok(code.to_vec()),
        _ => Err(describe(library)),
    }
}
