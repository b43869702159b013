//! Parses the prompt's commands. A value is everything after its key, including spaces, so a line cannot simply be
//! split at spaces.

/// The output of `help`.
pub(super) const HELP: &str = "\
Commands, one per line:
  put KEY VALUE                     store a value: everything after the key, including spaces
  get KEY                           show the value, or NONE
  del KEY                           remove the key
  benchmark put|get|del FIRST COUNT time one request at a time, on six-digit keys from FIRST to FIRST+COUNT-1
  help                              show this help
  exit                              quit (or press Ctrl-D)

Replies are printed as the server sends them: SUCCESS, the value, NONE, or FAILURE and a reason.
A stored value of SUCCESS or NONE cannot be distinguished from that reply; use RESP if this matters.

Exit status when commands come from a pipe: 0, 1 when a server could not be reached,
2 when a line was not a valid command (the other lines still run).";

/// The exclusive upper bound of a benchmark's keys, which have six digits.
const KEYS_END: u32 = 1_000_000;

/// A parsed input line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command<'a> {
    /// One request.
    KeyRequest(KeyRequest<'a>),
    /// A benchmark of `count` requests, starting at the key `first`.
    Benchmark { verb: Verb, first: u32, count: u32 },
    /// Print the help text.
    Help,
    /// Leave the prompt.
    Exit,
    /// An empty line.
    Nothing,
}

/// A request for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyRequest<'a> {
    pub(super) verb: Verb,
    pub(super) key: &'a [u8],
    /// Empty unless the verb is `Put`.
    pub(super) value: &'a [u8],
}

/// The operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Put,
    Get,
    Del,
}

impl Verb {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Del => "del",
        }
    }

    fn of(word: &[u8]) -> Option<Self> {
        match word {
            b"put" => Some(Self::Put),
            b"get" => Some(Self::Get),
            b"del" | b"rem" => Some(Self::Del),
            _ => None,
        }
    }
}

/// Parses a line from which the line ending has been removed.
pub(super) fn parse(line: &[u8]) -> Result<Command<'_>, String> {
    let line = line.trim_ascii_start();
    let (word, rest) = word(line);
    if let Some(verb) = Verb::of(word) {
        return key_request(verb, rest.unwrap_or_default()).map(Command::KeyRequest);
    }
    match word {
        b"" => Ok(Command::Nothing),
        b"help" | b"?" => Ok(Command::Help),
        b"exit" | b"quit" => Ok(Command::Exit),
        b"benchmark" => benchmark(rest.unwrap_or_default()),
        _ => Err(format!("{:?} is not a command; type help for a list", String::from_utf8_lossy(word))),
    }
}

fn key_request(verb: Verb, rest: &[u8]) -> Result<KeyRequest<'_>, String> {
    let rest = rest.trim_ascii_start();
    if verb == Verb::Put {
        return match word(rest) {
            ([_, ..], Some(value)) => Ok(KeyRequest { verb, key: word(rest).0, value }),
            _ => Err("put needs a key and a value: put KEY VALUE".to_owned()),
        };
    }
    match rest.trim_ascii_end() {
        key @ [_, ..] if !key.contains(&b' ') => Ok(KeyRequest { verb, key, value: b"" }),
        _ => Err(format!("{0} needs one key: {0} KEY", verb.name())),
    }
}

fn benchmark(rest: &[u8]) -> Result<Command<'_>, String> {
    const USAGE: &str = "benchmark needs three words: benchmark put|get|del FIRST COUNT";
    let text = str::from_utf8(rest).map_err(|_| USAGE)?;
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    let [verb, first, count] = words[..] else { return Err(USAGE.to_owned()) };
    let (Some(verb), Ok(first), Ok(count)) =
        (Verb::of(verb.as_bytes()), first.parse::<u32>(), count.parse::<u32>())
    else {
        return Err(USAGE.to_owned());
    };
    if count == 0 || first.checked_add(count).is_none_or(|end| end > KEYS_END) {
        return Err(format!("a benchmark needs at least one key, and no key may exceed {}", KEYS_END - 1));
    }
    Ok(Command::Benchmark { verb, first, count })
}

/// Splits `text` at the first space. The second part is `None` if there is no space.
fn word(text: &[u8]) -> (&[u8], Option<&[u8]>) {
    match text.iter().position(|byte| *byte == b' ') {
        Some(space) => (&text[..space], Some(&text[space + 1..])),
        None => (text, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_commands_and_reports_usage_errors() {
        #[track_caller]
        fn check(line: &str, expected: Result<Command<'_>, &str>) {
            match (parse(line.as_bytes()), expected) {
                (Ok(command), Ok(expected)) => assert_eq!(command, expected, "{line:?}"),
                (Err(message), Err(words)) => {
                    assert!(message.contains(words), "{line:?} failed with {message:?}")
                }
                (found, _) => panic!("{line:?} is {found:?}"),
            }
        }
        fn request<'a>(verb: Verb, key: &'a str, value: &'a str) -> Result<Command<'a>, &'static str> {
            Ok(Command::KeyRequest(KeyRequest { verb, key: key.as_bytes(), value: value.as_bytes() }))
        }
        check("put k v", request(Verb::Put, "k", "v"));
        check("  put  k a  b ", request(Verb::Put, "k", "a  b "));
        check("put k ", request(Verb::Put, "k", ""));
        check("get k", request(Verb::Get, "k", ""));
        check("del k  ", request(Verb::Del, "k", ""));
        check("rem k", request(Verb::Del, "k", ""));
        check("benchmark put 100000 5", Ok(Command::Benchmark { verb: Verb::Put, first: 100_000, count: 5 }));
        check(
            "benchmark get 0 1000000",
            Ok(Command::Benchmark { verb: Verb::Get, first: 0, count: 1_000_000 }),
        );
        check("help", Ok(Command::Help));
        check("exit", Ok(Command::Exit));
        check("", Ok(Command::Nothing));
        check("   ", Ok(Command::Nothing));
        check("put k", Err("put KEY VALUE"));
        check("put", Err("put KEY VALUE"));
        check("get", Err("get KEY"));
        check("get two words", Err("get KEY"));
        check("del", Err("del KEY"));
        check("set k v", Err("\"set\" is not a command"));
        check("benchmark put 1", Err("FIRST COUNT"));
        check("benchmark jump 1 1", Err("FIRST COUNT"));
        check("benchmark put one 1", Err("FIRST COUNT"));
        check("benchmark put 1 0", Err("at least one key"));
        check("benchmark put 999999 2", Err("no key may exceed 999999"));
        check("benchmark put 4294967295 4294967295", Err("no key may exceed 999999"));
    }
}
