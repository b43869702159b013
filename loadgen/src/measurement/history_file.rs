//! The text format of a history, with one line per operation.

use super::history::{EntryKind, HistoryEntry, NEVER, NO_VALUE, sort};
use std::io::{self, BufRead, Write};

const HEAD: &str =
    "# Each line is an operation on a register. Each key is one register, which starts at version 0.";
const COLUMNS: &str = "core,place,operation,key,version,call_ns,return_ns";
/// The name of each kind in the file, in the order of the enum.
const KINDS: [(EntryKind, &str); 3] =
    [(EntryKind::Write, "set"), (EntryKind::Read, "get"), (EntryKind::FinalRead, "look")];

pub(crate) fn write_history(entries: &[HistoryEntry], into: impl Write) -> io::Result<()> {
    let mut into = io::BufWriter::new(into);
    writeln!(into, "{HEAD}\n{COLUMNS}")?;
    for HistoryEntry { key, version, called, returned, connection, core, kind } in entries {
        write!(into, "{core},{connection},{},{key},", KINDS[*kind as usize].1)?;
        match *version {
            NO_VALUE => write!(into, ",")?,
            version => write!(into, "{version},")?,
        }
        match *returned {
            NEVER => writeln!(into, "{called},")?,
            returned => writeln!(into, "{called},{returned}")?,
        }
    }
    into.flush()
}

/// Reads a file written by [`write_history`] and returns its entries, [sorted](sort).
pub(crate) fn read_history(from: impl BufRead) -> Result<Vec<HistoryEntry>, String> {
    let mut entries = Vec::new();
    for (number, line) in from.lines().enumerate() {
        let line = line.map_err(|error| error.to_string())?;
        if line.starts_with('#') || line == COLUMNS || line.is_empty() {
            continue;
        }
        let wrong = || format!("line {}: {line:?} is not a valid operation: expected {COLUMNS}", number + 1);
        entries.push(parse(&line).ok_or_else(wrong)?);
    }
    sort(&mut entries);
    Ok(entries)
}

fn parse(line: &str) -> Option<HistoryEntry> {
    let mut fields = line.split(',');
    let mut field = || fields.next();
    let (core, connection) = (field()?.parse().ok()?, field()?.parse().ok()?);
    let name = field()?;
    let (kind, _) = *KINDS.iter().find(|(_, known)| *known == name)?;
    let key = field()?.parse().ok()?;
    let version = match (field()?, kind) {
        ("", EntryKind::Read | EntryKind::FinalRead) => NO_VALUE,
        (version, _) => version.parse().ok()?,
    };
    let called = field()?.parse().ok()?;
    let returned = match (field()?, kind) {
        ("", EntryKind::Write) => NEVER,
        (returned, _) => returned.parse().ok().filter(|returned| *returned >= called)?,
    };
    let entry = HistoryEntry { key, version, called, returned, connection, core, kind };
    fields.next().is_none().then_some(entry)
}

#[cfg(test)]
mod tests {
    use super::super::history::History;
    use super::*;
    use machine::Instant;

    #[test]
    fn a_history_is_read_back_as_it_was_written() {
        let mut history = History::new(1);
        let at = Instant::from_nanos;
        history.record(2, EntryKind::Write, (9, 5), at(10), Some(at(20)));
        history.record(2, EntryKind::Write, (9, 6), at(30), None);
        history.record(0, EntryKind::Read, (9, 5), at(20), Some(at(25)));
        history.record(0, EntryKind::FinalRead, (8, NO_VALUE), at(90), Some(at(95)));
        let entries = history.into_entries();
        assert_eq!(entries[0].key, 8);
        let mut text = Vec::new();
        write_history(&entries, &mut text).unwrap();
        assert_eq!(read_history(&text[..]).unwrap(), entries, "{}", String::from_utf8_lossy(&text));
        for wrong in
            ["1,2,set,3,4,5", "1,2,get,3,4,5,4", "1,2,get,3,4,5,", "1,2,set,3,,5,6", "1,2,set,3,4,5,6,7"]
        {
            assert!(read_history(wrong.as_bytes()).is_err_and(|why| why.starts_with("line 1: ")), "{wrong}");
        }
    }
}
