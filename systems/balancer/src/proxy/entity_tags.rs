//! The entity tags (ETags) of compressed responses.
//!
//! A strong tag promises the same bytes, so a compressed response needs another tag than its original. A file's tag becomes weak. That would
//! not do for a replica: a weak tag fails `If-Match`, and would look like one that the replica has issued as weak. A replica's tag
//! therefore gets a mark, which is removed from the conditions of later requests.

use crate::rules::HeadEditor;
use memchr::memmem;
use web::encoding::{Encoding, Encodings};

const ENCODINGS: [Encoding; 3] = [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip];

/// Returns the end of a marked tag. Apache and Caddy append just the encoding, and their tags must reach them unchanged.
const fn mark(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Zstd => "-ringwise-zstd",
        Encoding::Brotli => "-ringwise-br",
        Encoding::Gzip => "-ringwise-gzip",
    }
}

fn marked(tag: &[u8], encoding: Encoding) -> Vec<u8> {
    // Some applications omit the quotes.
    let (text, quote) = tag.split_at(tag.len() - usize::from(tag.ends_with(b"\"")));
    [text, mark(encoding).as_bytes(), quote].concat()
}

fn weakened(tag: &[u8]) -> Vec<u8> {
    [b"W/", tag].concat()
}

fn strong_tag<'a>(head: &'a HeadEditor<'_>) -> Option<&'a [u8]> {
    head.values("etag").next().filter(|tag| !tag.starts_with(b"W/"))
}

/// Changes the tag of a response that is being compressed.
pub(super) fn distinguish(head: &mut HeadEditor<'_>, encoding: Encoding, is_file: bool) {
    if let Some(tag) = strong_tag(head).map(|tag| if is_file { weakened(tag) } else { marked(tag, encoding) })
    {
        head.set("ETag", tag);
    }
}

/// Gives a 304 response the form of its tag that the client has named in `held`, its `If-None-Match`. A cache may hold several forms, so
/// those that the client accepts come first.
pub(super) fn match_held(head: &mut HeadEditor<'_>, held: &[u8], accepted: Encodings) {
    let Some(tag) = strong_tag(head) else { return };
    let is_held = |form: &Vec<u8>| memmem::find(held, form).is_some();
    let preferred = accepted.iter().flat_map(|encoding| [marked(tag, encoding), weakened(tag)]);
    let others = ENCODINGS.into_iter().map(|encoding| marked(tag, encoding));
    let found = preferred.chain([tag.to_vec()]).chain(others).find(is_held);
    if let Some(form) = found {
        head.set("ETag", form);
    }
}

/// Removes the marks from the conditions of a request, so that the replica finds the tags that it has issued.
///
/// A range refers to the uncompressed bytes, and must not continue a compressed download. `If-Range`, and `If-Match` with a range, therefore
/// keep their marks, and fail.
pub(super) fn restore(head: &mut HeadEditor<'_>) {
    let has_range = head.values("range").next().is_some();
    // `If` is the condition of WebDAV.
    for name in ["If-None-Match", "If"].into_iter().chain((!has_range).then_some("If-Match")) {
        if head.values(name).any(|line| find_mark(line).is_some()) {
            let lines: Vec<_> = head.values(name).map(without_marks).collect();
            head.remove(name);
            lines.iter().for_each(|line| head.add(name, line));
        }
    }
}

/// Returns the text before the first mark, and the text after it.
fn find_mark(text: &[u8]) -> Option<(&[u8], &[u8])> {
    memchr::memchr_iter(b'-', text).find_map(|start| {
        let (before, rest) = text.split_at(start);
        let after =
            ENCODINGS.into_iter().find_map(|encoding| rest.strip_prefix(mark(encoding).as_bytes()))?;
        Some((before, after))
    })
}

fn without_marks(mut text: &[u8]) -> Vec<u8> {
    let mut restored = Vec::new();
    while let Some((before, after)) = find_mark(text) {
        restored.extend_from_slice(before);
        text = after;
    }
    [&restored, text].concat().trim_ascii().to_vec()
}
