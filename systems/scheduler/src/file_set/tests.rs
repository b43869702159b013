//! Tests of the reader with indexes that no packer would write. `tests/scheduler/test_files.py` tests real files.

use super::*;

/// Downloads a set with these entries, whose only data chunk is `abcdef`.
fn download(entries: &[(&str, EntryKind)], path: &str) -> Result<Vec<u8>, String> {
    let encode = |(path, kind): &(&str, EntryKind)| {
        FileEntry { path: path.into(), mode: 0o644, kind: kind.clone() }.encode()
    };
    let chunks = [entries.iter().flat_map(encode).collect(), b"abcdef".to_vec()];
    let manifest = Manifest { index: vec![Digest::of(&chunks[0])], data: vec![Digest::of(&chunks[1])] };
    let mut reader = Reader::new(manifest.into(), vec![path.into()]);
    let mut sink = Download::new(path.into(), 0);
    while let Some(chunk) = chunks.iter().find(|chunk| reader.wanted() == Some(Digest::of(chunk))) {
        reader.feed(chunk.clone().into(), &mut sink)?;
    }
    Ok(sink.output)
}

fn file(offset: u32, size: u64) -> EntryKind {
    EntryKind::File { size, chunk: 0, offset }
}

#[test]
fn paths_cannot_leave_the_set() {
    assert_eq!(download(&[("a/b", file(0, 2)), ("a/bc", file(2, 3))], "a/bc"), Ok(b"cde".to_vec()));
    for path in ["", ".", "..", "../a", "a/../../b", "/a", "a\0b"] {
        assert!(download(&[(path, file(0, 2))], "").is_err(), "{path:?}");
    }
}

#[test]
fn links_cannot_leave_the_set() {
    for (target, is_allowed) in
        [("b", true), ("./../b", true), ("../..", false), ("/b", false), ("up/..", false)]
    {
        assert_eq!(
            download(&[("a/link", EntryKind::Link(target.into()))], "").is_ok(),
            is_allowed,
            "{target}"
        );
    }
}

#[test]
fn files_must_lie_within_the_data_without_overlap() {
    assert!(download(&[("a", file(7, 1))], "").is_err());
    assert!(download(&[("a", file(0, u64::MAX))], "").is_err());
    assert!(download(&[("a", file(0, 6)), ("b", file(0, 6))], "").is_err());
}

#[test]
fn damaged_chunk_is_refused() {
    let manifest = Manifest { index: vec![Digest::of(b"intact")], data: Vec::new() };
    let fed =
        Reader::new(manifest.into(), Vec::new()).feed(Vec::new().into(), &mut Download::new("".into(), 0));
    assert!(fed.is_err_and(|why| why.contains("SHA-256")));
}
