//! Formats the API's JSON as text, and as tables whose columns fit their contents.

use cli::process::logs::print;
use serde_json::Value;
use std::io::Write as _;

/// Prints a reply as JSON, or as the text that `format` returns.
pub(super) fn print_reply(reply: &Value, as_json: bool, format: impl FnOnce(&Value) -> String) {
    print(&if as_json { format!("{reply:#}\n") } else { format(reply) });
}

/// Prints a note to standard error, in brackets to distinguish it from the job's output. Write errors are ignored.
pub(super) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "[{text}]");
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Formats a value for a cell. An object is taken to be a set of counts, as in `2 failed, 3 finished`.
pub(super) fn text(value: &Value) -> String {
    let parts: Vec<String> = match value {
        Value::Null => Vec::new(),
        Value::String(text) => return text.clone(),
        Value::Array(all) => all.iter().map(text).collect(),
        Value::Object(counts) => counts.iter().map(|(name, count)| format!("{count} {name}")).collect(),
        Value::Bool(_) | Value::Number(_) => return value.to_string(),
    };
    if parts.is_empty() { "-".to_owned() } else { parts.join(", ") }
}

/// Formats Unix milliseconds as a date and a time in UTC.
pub(super) fn utc(at_ms: &Value) -> String {
    at_ms.as_u64().map_or_else(|| "-".to_owned(), |at| wire::http::timestamp(at)[..19].replace('T', " "))
}

/// Formats a table with one row for each item of `list`. Cells are never shortened, so that names can be copied.
pub(super) fn table<const N: usize>(
    headings: [&str; N],
    list: &Value,
    row: impl Fn(&Value) -> [String; N],
) -> String {
    let mut rows = vec![headings.map(str::to_owned)];
    rows.extend(items(list).iter().map(row));
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let padded =
            |(cell, width): (&String, usize)| cell.clone() + &" ".repeat(width + 2 - cell.chars().count());
        row.iter().zip(widths).take(N - 1).map(padded).collect::<String>() + &row[N - 1] + "\n"
    };
    rows.iter().map(line).collect()
}

/// Returns the fields of a JSON object, or none for another value.
pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
