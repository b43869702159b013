//! Decides whether a text file is labelled as UTF-8.
//!
//! A charset in `Content-Type` overrides the one that a file declares, but without either, browsers assume a legacy encoding. A file
//! therefore has the label unless its start contradicts it.

use super::opening::Identity;
use rustix::io::{ReadWriteFlags, preadv2};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt as _;

/// HTML requires a declaration within 1,024 bytes, but browsers accept later ones.
const START_BYTES: usize = 4096;
/// A core that knows this many files forgets them all. They take less than 1 MB.
const KNOWN_MAX: usize = 8192;

thread_local! {
    /// Whether each file is UTF-8. Like the kernel's caches, this only spares reads.
    static KNOWN: RefCell<BTreeMap<Identity, bool>> = const { RefCell::new(BTreeMap::new()) };
}

/// The result of reading the start of a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charset {
    file: Identity,
    pub(super) is_utf8: bool,
}

impl Charset {
    pub(super) fn recall(file: Identity) -> Option<Self> {
        KNOWN.with_borrow(|known| Some(Self { file, is_utf8: *known.get(&file)? }))
    }

    /// Unless `may_block` is true, this fails with `WouldBlock` if the start is not known to be cached.
    pub(super) fn read(file: &File, identity: Identity, media: &str, may_block: bool) -> io::Result<Self> {
        let mut start = vec![0; identity.size.min(START_BYTES as u64) as usize];
        if may_block {
            let length = file.read_at(&mut start, 0)?;
            start.truncate(length);
        } else if preadv2(file, &mut [IoSliceMut::new(&mut start)], 0, ReadWriteFlags::NOWAIT)
            != Ok(start.len())
        {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Self { file: identity, is_utf8: is_utf8(media, &start) })
    }

    /// Must be called on the core, even if the thread pool has read the file.
    pub(super) fn remember(self) {
        KNOWN.with_borrow_mut(|known| {
            if known.len() == KNOWN_MAX {
                known.clear();
            }
            known.insert(self.file, self.is_utf8);
        });
    }
}

fn is_utf8(media: &str, start: &[u8]) -> bool {
    if start.starts_with("\u{feff}".as_bytes()) {
        return true;
    }
    // The byte order marks of UTF-16 are invalid too. The start of a longer file may end within a character.
    if str::from_utf8(start).is_err_and(|error| error.error_len().is_some() || start.len() < START_BYTES) {
        return false;
    }
    let text = String::from_utf8_lossy(start).to_ascii_lowercase();
    let declared = match media {
        "text/html" => meta_charset(&text)
            .or_else(|| value_of("encoding", text.strip_prefix("<?xml")?.split_once('>')?.0)),
        "text/css" => text.strip_prefix("@charset ").and_then(first_word),
        _ => None,
    };
    declared.is_none_or(|name| matches!(name, "utf-8" | "utf8"))
}

fn meta_charset(mut page: &str) -> Option<&str> {
    loop {
        page = page.split_once('<')?.1;
        if page.starts_with("!--") {
            page = page.split_once("-->")?.1;
        } else if let Some(rest) = page.strip_prefix("meta") {
            let (tag, after) = rest.split_once('>')?;
            // The `content` of a description may mention a charset without declaring it.
            let may_declare = value_of("http-equiv", tag) == Some("content-type")
                || value_of("content", tag).is_none_or(|content| content == "text");
            if may_declare && let Some(name) = value_of("charset", tag) {
                return Some(name);
            }
            page = after;
        }
    }
}

/// Returns the first word of an attribute or a parameter.
fn value_of<'a>(name: &str, tag: &'a str) -> Option<&'a str> {
    tag.match_indices(name)
        .find_map(|(at, _)| first_word(tag[at + name.len()..].trim_start().strip_prefix('=')?))
}

fn first_word(text: &str) -> Option<&str> {
    text.split(|each: char| each.is_ascii_whitespace() || "\"';/".contains(each))
        .find(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_contradiction_removes_the_label() {
        let check = |media, start: &[u8], expected| {
            assert_eq!(is_utf8(media, start), expected, "{}", start.escape_ascii())
        };
        for page in [
            "",
            "<p>Grüße, charset=latin1",
            "<META CHARSET=UTF-8/><meta charset=latin1>",
            "\u{feff}<meta charset=latin1>",
            "<!-- <meta charset=latin1> -->",
            "<meta name=description content='about charset=latin1'>",
            "<meta charset=ut",
        ] {
            check("text/html", page.as_bytes(), true);
        }
        for page in [
            "<!-- a --><meta name=a><meta\ncharset = 'Shift_JIS'>",
            "<meta http-equiv=\"Content-Type\" content=\"text/html; charset=koi8-r\">",
            "<meta content=\"text/html\" charset=gbk>",
            "<?xml version='1.0' encoding='ISO-8859-1'?>",
        ] {
            check("text/html", page.as_bytes(), false);
            check("text/javascript", page.as_bytes(), true);
        }
        check("text/css", b"@charset \"UTF-8\";", true);
        check("text/css", b"@charset \"iso-8859-15\";", false);
        check("text/plain", b"\xff\xfea\0", false);
        check("text/plain", b"caf\xe9", false);
        check("text/plain", &"€".repeat(START_BYTES).as_bytes()[..START_BYTES], true);
    }
}
