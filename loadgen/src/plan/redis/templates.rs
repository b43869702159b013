//! Parses the templates of `--command`.

use super::Shape;
use super::scripts::{Scripts, is_script_call};
use super::words::{UNPAIRED, Words, has_keyword, is_among, name_of, split_commands};
use crate::options::RedisArgs;
use crate::plan::values::scramble;

#[derive(Debug)]
pub(crate) struct Templates {
    /// Each template, with the sum of the weights up to and including its own.
    weighted: Vec<(u64, Template)>,
    preload: Option<Template>,
    pub(super) names: Vec<String>,
    /// The templates as they were typed.
    pub(crate) text: String,
}

#[derive(Debug)]
pub(crate) struct Template {
    pub(super) commands: Vec<Vec<Argument>>,
    /// For each command, whether it follows a `MULTI` that has not been ended yet.
    pub(super) is_in_transaction: Vec<bool>,
    /// The argument that selects the node of a cluster.
    pub(super) routing_key: Argument,
    /// The highest number of a key placeholder, and at least 1.
    pub(super) keys: usize,
    /// The number of keys that a request draws for [`Piece::DrawnKey`].
    pub(super) draws: u64,
    pub(crate) shape: Shape,
}

type Argument = Vec<Piece>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Text(Vec<u8>),
    /// One of the request's keys, numbered from 0.
    Key(usize),
    /// A `__key__`, with the number of its draw.
    DrawnKey(u64),
    Value,
    /// A `__data__`, with its position among them, and the draw of the preceding `__key__`.
    DrawnValue {
        position: u64,
        draw: u64,
    },
    Number,
    Id,
}

impl Templates {
    pub(super) fn parse(options: &RedisArgs, scripts: &Scripts) -> Result<Self, String> {
        let (mut weighted, mut names, mut sum) = (Vec::new(), Vec::new(), 0);
        for (index, text) in options.command.iter().enumerate() {
            let (weight, name, template) = parse(text, index, scripts)
                .map_err(|why| format!("--command number {}: {why}", index + 1))?;
            sum += u64::from(weight);
            weighted.push((sum, template));
            names.push(if names.contains(&name) { format!("{name} #{}", index + 1) } else { name });
        }
        if sum == 0 {
            return Err("at least one --command needs a weight above 0".to_owned());
        }
        let preload = options.preload_command.as_ref().map(|text| parse(text, 0, scripts)).transpose();
        let preload =
            preload.map_err(|why| format!("--preload-command: {why}"))?.map(|(.., template)| template);
        Ok(Self { weighted, preload, names, text: options.command.join(" | ") })
    }

    /// Returns the template of the operation with this version. The choice is a hash of the arguments, so it is the same when the reply is
    /// read. An operation with version 0 preloads its key.
    #[inline]
    pub(crate) fn of(&self, version: u64, seed: u64) -> &Template {
        if let (0, Some(preload)) = (version, &self.preload) {
            return preload;
        }
        let sum = self.weighted.last().map_or(1, |(sum, _)| *sum);
        let random = scramble(scramble(seed).wrapping_add(version)) % sum;
        &self.weighted[self.weighted.partition_point(|(until, _)| *until <= random)].1
    }

    pub(super) fn draws_several_keys(&self) -> bool {
        self.weighted.iter().any(|(_, template)| template.draws > 1)
    }

    pub(super) fn calls_scripts(&self) -> bool {
        let mut all = self.weighted.iter().map(|(_, template)| template).chain(&self.preload);
        all.any(|template| template.shape.script_calls > 0)
    }
}

/// Returns the weight of a template, its name in reports, and the template.
fn parse(text: &str, name: usize, scripts: &Scripts) -> Result<(u32, String, Template), String> {
    let (weight, text) = match text.trim().split_once(char::is_whitespace) {
        Some((first, rest))
            if !first.starts_with(|first: char| first.is_alphabetic() || "\"'_".contains(first)) =>
        {
            (first.parse().map_err(|_| format!("the weight {first} is not a whole number"))?, rest)
        }
        _ => (1, text),
    };
    let words = split_commands(text.as_bytes())?;
    let names: Vec<String> = words.iter().map(|words| name_of(words)).collect();
    let is_in_transaction = check(&words, &names)?;
    let mut commands = Vec::new();
    for (words, name) in words.iter().zip(&names) {
        let argument = |(index, word): (usize, &Vec<u8>)| {
            pieces(word, index == 1 && is_among(name, "EVAL EVAL_RO"), scripts)
        };
        commands.push(words.iter().enumerate().map(argument).collect::<Result<Vec<_>, _>>()?);
    }
    let draws = number_draws(&mut commands);
    let key_of = |piece: &Piece| if let Piece::Key(index) = piece { Some(*index) } else { None };
    let keys = 1 + commands.iter().flatten().flatten().filter_map(key_of).max().unwrap_or(0);
    let routing_key = commands.iter().zip(&names).find_map(|(arguments, name)| first_key(name, arguments));
    let shape = Shape {
        name,
        commands: commands.len() as u32,
        script_calls: names.iter().filter(|name| is_script_call(name)).count() as u32,
        has_transaction: names.iter().any(|name| name == "EXEC"),
    };
    let routing_key = routing_key.cloned().unwrap_or_default();
    Ok((weight, names.join(" "), Template { commands, is_in_transaction, routing_key, keys, draws, shape }))
}

/// Numbers the placeholders of memtier_benchmark, and returns the number of draws. Draw 0 belongs to `{key}` if the template has one.
fn number_draws(commands: &mut [Vec<Argument>]) -> u64 {
    let mut draws = u64::from(commands.iter().flatten().flatten().any(|piece| *piece == Piece::Key(0)));
    let mut values = 0;
    for piece in commands.iter_mut().flatten().flatten() {
        match piece {
            Piece::DrawnKey(draw) => {
                *draw = draws;
                draws += 1;
            }
            Piece::DrawnValue { position, draw } => {
                *position = values;
                *draw = draws.saturating_sub(1);
                values += 1;
            }
            Piece::Text(_) | Piece::Key(_) | Piece::Value | Piece::Number | Piece::Id => {}
        }
    }
    draws.max(1)
}

/// Returns the argument that is the command's first key. For a rare command, this may be another argument; the cluster then redirects the
/// request.
fn first_key<'a>(name: &str, arguments: &'a [Argument]) -> Option<&'a Argument> {
    let is_streams = |argument: &Argument| matches!(&argument[..], [Piece::Text(text)] if text.eq_ignore_ascii_case(b"STREAMS"));
    arguments.get(match name {
        _ if is_script_call(name) || is_among(name, "BLMPOP BZMPOP") => 3,
        _ if is_among(name, "BITOP LMPOP ZMPOP SINTERCARD ZINTERCARD ZDIFF ZINTER ZUNION") => 2,
        _ if is_among(name, "OBJECT MEMORY XGROUP XINFO") => 2,
        "XREAD" | "XREADGROUP" => arguments.iter().position(is_streams)? + 1,
        _ => 1,
    })
}

/// Refuses requests that would disturb the following requests on the connection. Returns [`Template::is_in_transaction`].
fn check(commands: &[Words], names: &[String]) -> Result<Vec<bool>, String> {
    const TRANSACTION: &str = "write a whole transaction in one template, such as 'MULTI; INCR {key}; EXEC'";
    let mut is_in_transaction = false;
    let mut of_commands = Vec::new();
    for (words, name) in commands.iter().zip(names) {
        of_commands.push(is_in_transaction);
        let has = |keyword| (1..words.len()).any(|index| has_keyword(words, index, keyword));
        let has_password = match name.split(['|', ' ']).next().unwrap_or_default() {
            "AUTH" => true,
            "HELLO" | "MIGRATE" => has("AUTH") || has("AUTH2"),
            "ACL" => has("SETUSER"),
            "CONFIG" => has("SET") && (has("REQUIREPASS") || has("MASTERAUTH")),
            _ => false,
        };
        match (name.as_str(), is_in_transaction) {
            ("MULTI", false) | ("EXEC" | "DISCARD", true) => is_in_transaction = !is_in_transaction,
            ("MULTI" | "EXEC" | "DISCARD", _) => return Err(TRANSACTION.to_owned()),
            _ if has_password => {
                return Err("a template must not contain a password, because reports show it; give the credentials with the target".to_owned());
            }
            _ if is_among(name, UNPAIRED) || name == "CLIENT" && has_keyword(words, 1, "REPLY") => {
                return Err(format!(
                    "{name} cannot be measured, because it does not leave one reply per command"
                ));
            }
            _ => {}
        }
    }
    match (commands.is_empty(), is_in_transaction) {
        (true, _) => Err("the template has no command".to_owned()),
        (_, true) => Err(TRANSACTION.to_owned()),
        (false, false) => Ok(of_commands),
    }
}

fn pieces(mut word: &[u8], is_lua: bool, scripts: &Scripts) -> Result<Argument, String> {
    let mut pieces = Vec::new();
    while let Some(&byte) = word.first() {
        // In Lua, `{key}` is a table.
        let found = if is_lua && byte == b'{' { None } else { placeholder(word, scripts)? };
        word = &word[found.as_ref().map_or(1, |(_, length)| *length)..];
        match (found, pieces.last_mut()) {
            (Some((piece, _)), _) => pieces.push(piece),
            (None, Some(Piece::Text(text))) => text.push(byte),
            (None, _) => pieces.push(Piece::Text(vec![byte])),
        }
    }
    Ok(pieces)
}

/// Returns the placeholder with which `text` begins, and its length. `__key__` and `__data__` come from memtier_benchmark.
fn placeholder(text: &[u8], scripts: &Scripts) -> Result<Option<(Piece, usize)>, String> {
    let sha = |index: usize| match scripts.of_files.get(index) {
        Some(digest) => Ok(Piece::Text(digest.clone().into_bytes())),
        None => Err(format!("it refers to --script number {}, which was not given", index + 1)),
    };
    Ok(Some(match text {
        [b'{', b'k', b'e', b'y', digit @ b'1'..=b'9', b'}', ..] => (Piece::Key(usize::from(digit - b'1')), 6),
        [b'{', b's', b'h', b'a', digit @ b'1'..=b'9', b'}', ..] => (sha(usize::from(digit - b'1'))?, 6),
        _ if text.starts_with(b"{sha}") => (sha(0)?, 5),
        _ if text.starts_with(b"{key}") => (Piece::Key(0), 5),
        _ if text.starts_with(b"__key__") => (Piece::DrawnKey(0), 7),
        _ if text.starts_with(b"{value}") => (Piece::Value, 7),
        _ if text.starts_with(b"__data__") => (Piece::DrawnValue { position: 0, draw: 0 }, 8),
        _ if text.starts_with(b"__monitor_line") => {
            return Err("__monitor_line is not supported: use --replay".to_owned());
        }
        _ if text.starts_with(b"__scan_cursor__") => {
            return Err("__scan_cursor__ is not supported: write a fixed cursor".to_owned());
        }
        _ if text.starts_with(b"{number}") => (Piece::Number, 8),
        _ if text.starts_with(b"{id}") => (Piece::Id, 4),
        _ => return Ok(None),
    }))
}
