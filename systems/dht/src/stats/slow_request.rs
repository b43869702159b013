//! Chooses the request that SLOWLOG shows if the current event turns out to be slow. It picks the request that was
//! probably the slowest: a command on all keys, or else the longest request. The first bytes of that request are copied while the event
//! runs, and parsed only if they are needed.

use dht_data::config::renamed_commands::RenamedCommands;
use machine::{ConnId, CoreId};

/// The maximum number of arguments shown, and of bytes per argument, as in Redis.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;
/// The number of bytes copied from the start of a connection's input.
const COPY_MAX: usize = 256;
/// The number of bytes copied from a request that is likely to be slow.
const LONG_COPY_MAX: usize = 8 * 1024;
/// The request with the highest weight is shown. A request's weight is usually its length, but a command on all keys has this weight.
pub(super) const ALL_KEYS: usize = usize::MAX;

/// If a request begins with one of these sequences of words, its remaining arguments may contain secrets, so SLOWLOG hides them. `nodes` is
/// the greeting between nodes that are configured with `--nodes`, and may include a password.
const SECRET_REQUESTS: &[&[&str]] = &[
    &["auth"],
    &["hello"],
    &["migrate"],
    &["dht.pipe"],
    &["nodes"],
    &["acl", "setuser"],
    &["acl", "dryrun"],
    &["acl|setuser"],
    &["acl|dryrun"],
    &["acl-replace"],
    &["install-defs"],
];

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Client(ConnId),
    Core(CoreId),
}

/// The format of the copied bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Resp,
    Frame,
    /// A sequence of arguments, each stored as its full length, the number of copied bytes, and those bytes. `total` includes the
    /// arguments that were not copied.
    Words {
        total: u32,
    },
}

/// The request with the highest weight in the current event.
#[derive(Debug)]
pub(crate) struct SlowRequest {
    weight: usize,
    pub(super) source: Option<Source>,
    encoding: Encoding,
    bytes: Vec<u8>,
    /// Requests are shown with their original names, because a new name is a secret, and would keep passwords from being hidden.
    pub(crate) renamed: RenamedCommands,
}

impl SlowRequest {
    pub(super) fn new() -> Self {
        Self {
            weight: 0,
            source: None,
            encoding: Encoding::Resp,
            bytes: Vec::with_capacity(COPY_MAX),
            renamed: RenamedCommands::default(),
        }
    }

    /// Starts an event that reads a connection's input.
    #[inline]
    pub(crate) fn begin(&mut self, conn: ConnId, bytes: &[u8], is_framed: bool) {
        self.replace(Source::Client(conn), if is_framed { Encoding::Frame } else { Encoding::Resp }, 1);
        self.bytes.extend_from_slice(&bytes[..bytes.len().min(COPY_MAX)]);
    }

    /// Considers a request of the current connection, and copies it if it has the highest weight so far.
    #[inline]
    pub(crate) fn weigh(&mut self, weight: usize, bytes: &[u8]) {
        if weight <= self.weight.max(COPY_MAX) {
            return;
        }
        self.weight = weight;
        self.bytes.clear();
        self.bytes.extend_from_slice(&bytes[..bytes.len().min(LONG_COPY_MAX)]);
    }

    /// Like `weigh`, but leaves out the part of the last word that the slow log would not show.
    #[inline]
    pub(crate) fn weigh_with_last_word(&mut self, request: &[u8], last_word: &[u8]) {
        let hidden =
            if request.starts_with(b"*") { last_word.len().saturating_sub(WORD_BYTES_MAX) } else { 0 };
        self.weigh(request.len(), &request[..request.len() - hidden]);
    }

    /// Considers a request that another core has forwarded.
    #[inline]
    pub(super) fn weigh_work(&mut self, command: &str, arguments: &[&[u8]], from: CoreId, weight: usize) {
        // If all requests are short, the first one is shown.
        if self.source.is_none() || weight > self.weight.max(COPY_MAX) {
            self.replace(Source::Core(from), Encoding::Words { total: 1 + arguments.len() as u32 }, weight);
            self.word(command.as_bytes());
            arguments.iter().take(WORDS_MAX).for_each(|argument| self.word(argument));
        }
    }

    #[inline]
    pub(super) fn end_event(&mut self) {
        (self.weight, self.source) = (0, None);
    }

    /// Returns the words as SLOWLOG shows them. Passwords and the tokens of `DHT.PIPE` are hidden.
    pub(super) fn words(&self) -> Vec<Vec<u8>> {
        let mut words = words(self.encoding, &self.bytes);
        if self.encoding == Encoding::Resp
            && let Some(original) = words.first().and_then(|name| self.renamed.original(name))
        {
            words[0] = original.to_vec();
        }
        let begins_with = |start: &[&str]| {
            words.len() >= start.len()
                && start.iter().zip(&words).all(|(known, word)| word.eq_ignore_ascii_case(known.as_bytes()))
        };
        let public_words = if begins_with(&["config", "set"]) {
            words
                .iter()
                .position(|word| {
                    word.eq_ignore_ascii_case(b"requirepass") || word.eq_ignore_ascii_case(b"masterauth")
                })
                .map(|index| index + 1)
        } else {
            SECRET_REQUESTS.iter().find(|start| begins_with(start)).map(|start| start.len())
        };
        if let Some(count) = public_words {
            words.truncate(count);
            words.push(b"(redacted)".to_vec());
        }
        words
    }

    #[inline]
    fn replace(&mut self, source: Source, encoding: Encoding, weight: usize) {
        (self.source, self.encoding, self.weight) = (Some(source), encoding, weight);
        self.bytes.clear();
    }

    fn word(&mut self, word: &[u8]) {
        let copied = &word[..word.len().min(WORD_BYTES_MAX + 1)];
        self.bytes.extend_from_slice(&(word.len() as u64).to_le_bytes());
        self.bytes.push(copied.len() as u8);
        self.bytes.extend_from_slice(copied);
    }
}

fn words(encoding: Encoding, bytes: &[u8]) -> Vec<Vec<u8>> {
    let (mut words, total) = match encoding {
        Encoding::Resp => resp_words(bytes),
        Encoding::Frame => frame_words(bytes),
        Encoding::Words { total } => (copied_words(bytes), total as usize),
    };
    let more = total.saturating_sub(if total > WORDS_MAX { WORDS_MAX - 1 } else { words.len() });
    if more > 0 {
        words.truncate(WORDS_MAX - 1);
        let more = total - words.len();
        words.push(format!("... ({more} more arguments)").into_bytes());
    }
    words
}

/// Formats an argument of `length` bytes from its copied prefix, noting how many bytes are omitted.
fn shown(copied: &[u8], length: usize) -> Vec<u8> {
    let first = &copied[..copied.len().min(WORD_BYTES_MAX)];
    let mut word = first.to_vec();
    if first.len() < length {
        word.extend_from_slice(format!("... ({} more bytes)", length - first.len()).as_bytes());
    }
    word
}

/// Parses a possibly truncated RESP request. Returns its arguments and their original number.
fn resp_words(bytes: &[u8]) -> (Vec<Vec<u8>>, usize) {
    let line = |rest: &mut &[u8]| -> Option<Vec<u8>> {
        let end = rest.windows(2).position(|end| end == b"\r\n")?;
        let line = rest[..end].to_vec();
        *rest = &rest[end + 2..];
        Some(line)
    };
    let number = |text: &[u8]| str::from_utf8(text).ok().and_then(|text| text.parse::<usize>().ok());
    let mut rest = bytes;
    if rest.first() != Some(&b'*') {
        let end = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
        let words = rest[..end].split(|byte| byte.is_ascii_whitespace()).filter(|word| !word.is_empty());
        let words: Vec<Vec<u8>> = words.map(|word| shown(word, word.len())).collect();
        let total = words.len();
        return (words, total);
    }
    let total = line(&mut rest).and_then(|line| number(&line[1..])).unwrap_or(0);
    let mut words = Vec::new();
    while words.len() < total.min(WORDS_MAX)
        && let Some(head) = line(&mut rest)
        && let Some(length) = head.get(1..).and_then(number)
    {
        let here = rest.len().min(length);
        words.push(shown(&rest[..here], length));
        rest = &rest[rest.len().min(length.saturating_add(2))..];
    }
    (words, total)
}

fn frame_words(bytes: &[u8]) -> (Vec<Vec<u8>>, usize) {
    let Some((head, text)) = bytes.split_first_chunk::<4>() else { return (Vec::new(), 0) };
    let length = u32::from_be_bytes(*head) as usize;
    let text = &text[..text.len().min(length)];
    let missing = length - text.len();
    let mut words: Vec<Vec<u8>> = Vec::new();
    let parts: Vec<&[u8]> = text.splitn(3, |byte| *byte == b' ').collect();
    for (index, part) in parts.iter().enumerate() {
        let is_last = index + 1 == parts.len();
        words.push(shown(part, part.len() + if is_last { missing } else { 0 }));
    }
    let total = words.len();
    (words, total)
}

fn copied_words(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<8>() {
        let Some((copied, rest)) = rest.split_first() else { break };
        let (word, rest) = rest.split_at(rest.len().min(usize::from(*copied)));
        words.push(shown(word, u64::from_le_bytes(*length) as usize));
        bytes = rest;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(words: Vec<Vec<u8>>) -> Vec<String> {
        words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()
    }

    #[test]
    fn a_request_is_shown_as_redis_shows_it() {
        #[track_caller]
        fn check(request: &[&[u8]], expected: &[&str]) {
            let mut bytes = Vec::new();
            wire::resp::write_request(&mut bytes, request);
            assert_eq!(text(words(Encoding::Resp, &bytes)), expected);
            let mut forwarded = SlowRequest::new();
            forwarded.weigh_work(expected[0], &request[1..], CoreId(0), bytes.len());
            assert_eq!(text(forwarded.words()), expected);
        }
        check(&[b"SET", b"k", b"v"], &["SET", "k", "v"]);
        let long = "x".repeat(200);
        let cut = format!("{}... (72 more bytes)", "x".repeat(128));
        check(&[b"SET", b"k", long.as_bytes()], &["SET", "k", &cut]);
        let many: Vec<String> = (0..40).map(|number| number.to_string()).collect();
        let request: Vec<&[u8]> = many.iter().map(String::as_bytes).collect();
        let mut shown: Vec<&str> = many[..31].iter().map(String::as_str).collect();
        shown.push("... (9 more arguments)");
        check(&request, &shown);
        let exactly: Vec<&str> = many[..32].iter().map(String::as_str).collect();
        check(&request[..32], &exactly);
    }

    #[test]
    fn the_token_of_a_pipe_is_redacted() {
        let mut request = SlowRequest::new();
        request.begin(ConnId::from_bits(1), b"*2\r\n$8\r\nDHT.PIPE\r\n$5\r\ntoken\r\n", false);
        assert_eq!(text(request.words()), ["DHT.PIPE", "(redacted)"]);
    }

    #[test]
    fn a_request_is_shown_wherever_its_copy_is_cut_off() {
        let mut resp = Vec::new();
        wire::resp::write_request(&mut resp, &[b"MSET", b"a", &[b'x'; 300], b"b", b"2"]);
        let mut frame = Vec::new();
        wire::frame::write(&mut frame, &[b"put key some value"]);
        let mut request = SlowRequest::new();
        request.weigh_work("set", &[b"key", &[b'v'; 200]], CoreId(0), 204);
        let copied = request.bytes.clone();
        for (encoding, bytes) in
            [(Encoding::Resp, resp), (Encoding::Frame, frame), (request.encoding, copied)]
        {
            let total = words(encoding, &bytes);
            for cut in 0..bytes.len() {
                assert!(words(encoding, &bytes[..cut]).len() <= total.len() + 1, "{encoding:?} cut at {cut}");
            }
        }
        let cut = &[b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000\r\n".as_slice(), &[b'v'; 5]].concat();
        assert_eq!(text(words(Encoding::Resp, cut)), ["SET", "k", "vvvvv... (995 more bytes)"]);
        assert_eq!(text(words(Encoding::Resp, b"get  k\r\nnext")), ["get", "k"]);
        assert_eq!(text(words(Encoding::Frame, b"\0\0\0\x0dput k a b c d")), ["put", "k", "a b c d"]);
    }
}
