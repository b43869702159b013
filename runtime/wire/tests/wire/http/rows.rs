//! Parses the tables in `corpus/http`. Columns are separated by `|`, and the last one holds escaped bytes.
//!
//! This file is self-contained, so that tests in other crates can send the same rows to a real process. Those tests
//! include this file with `#[path]`, and the tables with `include_str!`.

/// One row of a table.
pub(crate) struct Row {
    /// All columns except the last.
    pub(crate) columns: Vec<String>,
    /// The unescaped bytes of the last column.
    pub(crate) bytes: Vec<u8>,
}

/// Parses the rows of a table. Panics on a malformed row.
pub(crate) fn rows(text: &str) -> Vec<Row> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| row(line).unwrap_or_else(|| panic!("malformed row: {line}"))).collect()
}

fn row(line: &str) -> Option<Row> {
    let mut columns: Vec<String> = line.splitn(4, " | ").map(str::to_owned).collect();
    let text = columns.pop().filter(|_| columns.len() == 3)?;
    let mut rest = text.as_bytes();
    let bytes = unescaped(&mut rest, false)?;
    rest.is_empty().then_some(Row { columns, bytes })
}

/// Unescapes `rest` up to its end. The escape `\{3:ab}` repeats `ab` three times. Within such a repetition, `inside` is
/// true, and the function stops at the closing brace.
fn unescaped(rest: &mut &[u8], inside: bool) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let [first, tail @ ..] = *rest {
        *rest = tail;
        match first {
            b'}' if inside => return Some(bytes),
            b'\\' => bytes.extend(escape(rest)?),
            byte => bytes.push(*byte),
        }
    }
    (!inside).then_some(bytes)
}

fn escape(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let (kind, tail) = rest.split_first()?;
    *rest = tail;
    Some(match kind {
        b'r' => vec![b'\r'],
        b'n' => vec![b'\n'],
        b't' => vec![b'\t'],
        b'0' => vec![0],
        b'\\' => vec![b'\\'],
        b'x' => {
            let (digits, tail) = rest.split_first_chunk::<2>()?;
            *rest = tail;
            vec![u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?]
        }
        b'{' => {
            let colon = rest.iter().position(|&byte| byte == b':')?;
            let count: usize = std::str::from_utf8(&rest[..colon]).ok()?.parse().ok()?;
            *rest = &rest[colon + 1..];
            unescaped(rest, true)?.repeat(count)
        }
        _ => return None,
    })
}
