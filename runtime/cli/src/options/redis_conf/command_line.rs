//! The command line of redis-server: `[FILE] [--name value…]… [-]`. Each option counts as a line at the end of the redis.conf.
//!
//! Options that only `dht` has are left to clap. So is every command line of `dht serve` that clap accepts, which therefore keeps its
//! meaning.

use super::words::split;
use super::{is_setting, plain_name};
use clap::Command;
use clap::error::ErrorKind;
use std::ffi::{OsStr, OsString};
use std::path::Path;

const SERVE: &str = "serve";

/// If this variable is 1, redis-server has the defaults of Redis's container image.
const IMAGE_VARIABLE: &str = "RINGWISE_REDIS_IMAGE";

/// The source of the settings that the user leaves out. Each variant adds to the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::options) enum Defaults {
    #[default]
    Dht,
    /// A standalone server with Redis's limits.
    RedisConf,
    /// The data is persistent, and there is only one port.
    RedisServer,
    /// The port is open to private networks, even without a password.
    RedisImage,
}

/// A command line, divided between clap and the reader of redis.conf.
#[derive(Debug, Default)]
pub(in crate::options) struct CommandLine {
    /// The words for clap, beginning with the program's name.
    pub(in crate::options) words: Vec<OsString>,
    /// The name and the arguments of each setting of Redis.
    pub(super) settings: Vec<(String, Vec<String>)>,
    pub(in crate::options) reads_stdin: bool,
    /// Whether the first argument is a configuration file. `words` has that file as `--config`.
    pub(in crate::options) has_redis_conf: bool,
    pub(in crate::options) defaults: Defaults,
}

/// Returns whether `program`, the first word of a command line, has the name of Redis's or Valkey's server.
#[must_use]
pub fn is_redis_server(program: &OsStr) -> bool {
    Path::new(program).file_name().is_some_and(|name| name == "redis-server" || name == "valkey-server")
}

impl CommandLine {
    /// # Errors
    /// Returns a message if the words have Redis's form, but are malformed. It quotes no value, which could be a password.
    pub(in crate::options) fn new(command: &Command, words: &[OsString]) -> Result<Self, String> {
        let unchanged = || Ok(Self { words: words.to_vec(), ..Self::default() });
        let serve = command.find_subcommand(SERVE).filter(|_| super::is_for(command));
        let (Some(serve), [program, rest @ ..]) = (serve, words) else { return unchanged() };
        let (defaults, rest) = match rest {
            [first, rest @ ..] if first == SERVE && is_refused(command, words) => (Defaults::Dht, rest),
            [first, ..] if command.find_subcommand(first).is_some() => return unchanged(),
            _ if is_redis_server(program) || rest.first().is_some_and(|word| begins_redis_form(word)) => {
                let is_image = std::env::var_os(IMAGE_VARIABLE).is_some_and(|value| value == "1");
                (if is_image { Defaults::RedisImage } else { Defaults::RedisServer }, rest)
            }
            _ => return unchanged(),
        };
        let mut line = Self { words: vec![super::PROGRAM.into(), SERVE.into()], defaults, ..Self::default() };
        let options = line.take_files(rest);
        line.take_options(serve, options)?;
        if line.has_redis_conf
            || line.reads_stdin
            || line.settings.iter().any(|(name, _)| !has_option(serve, name))
        {
            line.defaults = defaults.max(Defaults::RedisConf);
        }
        Ok(line)
    }

    /// Whether clap alone can handle the command line.
    pub(in crate::options) fn is_plain(&self) -> bool {
        self.settings.is_empty() && self.defaults == Defaults::Dht
    }

    /// Whether the command line has this setting of Redis.
    pub(in crate::options) fn sets(&self, name: &str) -> bool {
        self.settings.iter().any(|(given, _)| given == name)
    }

    /// Takes the configuration file and `-`, and returns the other words.
    fn take_files<'a>(&mut self, mut words: &'a [OsString]) -> &'a [OsString] {
        if let [file, rest @ ..] = words
            && !file.as_encoded_bytes().starts_with(b"-")
        {
            self.words.extend(["--config".into(), file.clone()]);
            self.has_redis_conf = true;
            words = rest;
        }
        match words {
            [dash, rest @ ..] | [rest @ .., dash] if dash == "-" => {
                self.reads_stdin = true;
                rest
            }
            _ => words,
        }
    }

    fn take_options(&mut self, serve: &Command, words: &[OsString]) -> Result<(), String> {
        let is_serve = self.defaults == Defaults::Dht;
        // For `dht`, a certificate alone turns TLS on. Redis's rules would ignore it, and serve plain text.
        let has_value = |index: &usize| words.get(index + 1).is_none_or(|value| !value.is_empty());
        let mut names = (0..words.len()).filter(has_value).filter_map(|index| option_name(&words[index]));
        let has_own_tls = names.any(|name| name == "tls-cert" || (is_serve && name == "tls-cert-file"));
        let is_for_redis = |name: &String| {
            if has_option(serve, name) {
                is_setting(name) && !(has_own_tls && name.starts_with("tls-"))
            } else {
                // `dht serve` leaves an unknown name to clap, which suggests a similar option.
                is_setting(name) || !(is_serve || name == "help")
            }
        };
        let mut words = words.iter().peekable();
        while let Some(word) = words.next() {
            let Some(name) = option_name(word).filter(is_for_redis) else {
                self.words.push(word.clone());
                continue;
            };
            let text = &word.to_string_lossy()[2..];
            let mut arguments = match text[name.len()..].strip_prefix('=') {
                Some(value) => vec![value.to_owned()],
                None => split(text).map_err(|why| format!("--{name}: {why}"))?.1,
            };
            // The first argument may begin with dashes, except after `--save`, which alone means `--save ""`.
            let is_save = name == "save";
            while let Some(next) =
                words.next_if(|next| option_name(next).is_none() || (arguments.is_empty() && !is_save))
            {
                arguments.push(next.to_string_lossy().into_owned());
            }
            if arguments.is_empty() && (is_save || name == "sentinel") {
                arguments.push(String::new());
            }
            if is_serve && name == "port" && arguments == ["0"] {
                // For `dht serve`, this picks a free port. In Redis, it turns TCP off.
                self.words.push("--port=0".into());
            } else {
                self.settings.push((name, arguments));
            }
        }
        Ok(())
    }
}

/// Returns the name in `--name`, `--name=value` or `--name value`.
fn option_name(word: &OsStr) -> Option<String> {
    let word = word.to_string_lossy();
    word.strip_prefix("--")?
        .split(|each: char| each == '=' || each.is_ascii_whitespace())
        .next()
        .map(plain_name)
}

fn has_option(serve: &Command, name: &str) -> bool {
    serve
        .get_arguments()
        .any(|arg| arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name))
}

/// Whether the word in the place of a subcommand is a setting of Redis, a path or `-`.
fn begins_redis_form(word: &OsStr) -> bool {
    option_name(word)
        .map_or_else(|| word == "-" || word.to_string_lossy().contains(['.', '/']), |name| is_setting(&name))
}

/// Whether clap finds an error that no configuration file could correct.
fn is_refused(command: &Command, words: &[OsString]) -> bool {
    let parsed = command.clone().try_get_matches_from(words);
    parsed.is_err_and(|error| error.use_stderr() && error.kind() != ErrorKind::MissingRequiredArgument)
}
