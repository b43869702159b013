//! `loadgen check`: checks a history file. A history that `loadgen run` recorded is checked for linearizability. A history that
//! `loadgen append` recorded is checked for strict serializability.

use crate::measurement::{
    Findings, TRANSACTIONS_HEAD, check_transactions, read_history, read_transactions, violations,
};
use crate::options::format_count;
use crate::options::text_file::decode_text;
use crate::plan::STATUS_UNREACHABLE;
use crate::report::{AppendVerdict, findings_text};
use reactor::ExitError;
use std::path::Path;

const STATUS_VIOLATED: u8 = 10;
/// The maximum number of violations printed. The checker finds at most one per key.
const SHOWN_MAX: usize = 10;

pub(super) fn check(file: &Path) -> Result<u8, ExitError> {
    let wrong = |why: String| ExitError::misuse(format!("{}: {why}", file.display()));
    // Do not use `read_text`, because a history can be much larger than that function's size limit.
    let bytes = std::fs::read(file).map_err(|error| wrong(error.to_string()))?;
    let text = decode_text(&bytes).map_err(wrong)?;
    if text.starts_with(TRANSACTIONS_HEAD) {
        let findings = check_transactions(&read_transactions(&text).map_err(wrong)?);
        println!("{}", findings_text(&findings));
        return Ok(status_of(&findings));
    }
    let entries = read_history(text.as_bytes()).map_err(wrong)?;
    if entries.is_empty() {
        return Err(wrong("the history has no operations".to_owned()));
    }
    let keys = entries.chunk_by(|a, b| a.key == b.key).count();
    let unanswered = entries.iter().filter(|entry| entry.returned().is_none()).count();
    let [operations, keys, writes] =
        [entries.len(), keys, unanswered].map(|count| format_count(count as u64));
    println!("{operations} operations on {keys} keys, {writes} writes without an answer");
    let found = violations(&entries);
    found.iter().take(SHOWN_MAX).for_each(|violation| println!("{violation}"));
    match found.len() {
        0 => println!("\nLINEARIZABLE"),
        keys => println!("\nNOT LINEARIZABLE: {} keys", format_count(keys as u64)),
    }
    Ok(if found.is_empty() { 0 } else { STATUS_VIOLATED })
}

/// Returns the exit status for a list-append history.
pub(super) fn status_of(findings: &Findings) -> u8 {
    match AppendVerdict::of(findings) {
        AppendVerdict::StrictlySerializable => 0,
        AppendVerdict::NotStrictlySerializable => STATUS_VIOLATED,
        AppendVerdict::Incomplete => STATUS_UNREACHABLE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::write_history;

    #[test]
    fn empty_history_is_an_error() {
        let file = std::env::temp_dir().join(format!("loadgen-history-empty-{}", std::process::id()));
        let mut without_entries = Vec::new();
        write_history(&[], &mut without_entries).unwrap();
        for text in [Vec::new(), without_entries] {
            std::fs::write(&file, text).unwrap();
            let error = check(&file).unwrap_err();
            let expected = ": the history has no operations";
            assert!(error.status == 2 && error.sentence.ends_with(expected), "{error}");
        }
        std::fs::remove_file(file).unwrap();
    }
}
