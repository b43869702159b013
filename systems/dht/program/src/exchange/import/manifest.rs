//! Parses the manifest of a multi-part append-only file, which Redis writes since version 7.
//!
//! Each line is a list of names and values, such as `file appendonly.aof.1.base.rdb seq 1 type b`.

use dht::export::requests;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use wire::Outcome;

/// Returns the names of the files to load, in order: the base file, and then the incremental files.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<OsString>, String> {
    let mut base = None;
    let mut increments: Vec<(i64, OsString)> = Vec::new();
    // Redis escapes the bytes of a name that are not printable ASCII, so a manifest is text.
    let text = cli::text::decode_with_comments(bytes)?;
    for (index, line) in text.lines().map(|line| line.as_bytes().trim_ascii()).enumerate() {
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let error = |reason: &str| Err(format!("line {} {reason}", index + 1));
        match parse_line(line) {
            Some((name, _, b'b')) if base.is_none() => base = Some(name),
            Some((_, _, b'b')) => return error("names a second base file"),
            Some((name, sequence, b'i')) if increments.last().is_none_or(|(last, _)| *last < sequence) => {
                increments.push((sequence, name));
            }
            Some((_, _, b'i')) => return error("is out of sequence"),
            // Skip files of type `h` (history), because a newer base file has replaced them.
            Some((_, _, b'h')) => {}
            _ => return error("is not of the form `file NAME seq NUMBER type b|i|h`"),
        }
    }
    let names: Vec<_> = base.into_iter().chain(increments.into_iter().map(|(_, name)| name)).collect();
    if names.is_empty() { Err("it lists no files".to_owned()) } else { Ok(names) }
}

/// Returns a file's name, sequence number and type. Other fields are ignored, as in Redis.
fn parse_line(line: &[u8]) -> Option<(OsString, i64, u8)> {
    // Names are quoted like the arguments of an inline command.
    let line = [line, b"\n"].concat();
    let Outcome::Done { value: words, .. } = requests().next(&line) else { return None };
    let field = |name: &str| {
        let mut positions = (0..words.len()).step_by(2);
        words.get(positions.find(|at| words[*at].eq_ignore_ascii_case(name.as_bytes()))? + 1)
    };
    let name = field("file").filter(|name| !name.contains(&b'/'))?;
    let &[file_type] = field("type")? else { return None };
    Some((OsString::from_vec(name.to_vec()), wire::resp::integer(field("seq")?)?, file_type))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_file_comes_first_and_history_is_skipped() {
        let text = "# a comment\r\nfile old seq 1 type h\nfile \"my log.1\" seq 1 type i startoffset 0\n\
                    type b seq 2 file base\r\nfile two seq 2 type i";
        assert_eq!(parse(text.as_bytes()).expect("the manifest is valid"), ["base", "my log.1", "two"]);
    }

    #[test]
    fn an_invalid_manifest_is_refused_with_its_line() {
        for (text, expected) in [
            ("", "lists no files"),
            ("file a seq 1 type b\nfile b seq 2 type b", "line 2 names a second base"),
            ("file a seq 2 type i\nfile b seq 2 type i", "line 2 is out of sequence"),
            ("file a seq 1 type b\nfile b seq 1 ty", "line 2 is not of the form"),
            ("file ../a seq 1 type b", "line 1 is not of the form"),
        ] {
            let error = parse(text.as_bytes()).expect_err("the manifest should have been refused");
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }
}
