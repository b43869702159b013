//! The syntax of a redis.conf: lines of quoted words, repeated settings and `include`.

use super::command_line::{CommandLine, Defaults};
use super::words::{is_name, split};
use super::{ALIASES, REDIS_FILES, Setting};
use crate::process::service_manager::SOCKET_VARIABLE;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// How deeply includes may be nested. Files that include each other in a cycle also reach this limit, and cause an error.
const INCLUDE_DEPTH_MAX: usize = 8;

/// Settings whose repeated lines are concatenated. For all other settings, the last line wins.
const REPEATED: &[&str] = &["client-output-buffer-limit", "save"];

/// Settings that must have exactly one argument. Otherwise a comment at the end of the line would become part of a password or a
/// path.
const SINGLE_ARGUMENT: &[&str] = &["aclfile", "dir", "include", "masterauth", "requirepass", "unixsocket"];

/// Returns whether a text consists of `name value` lines, judging by the first line that is neither empty nor a comment.
pub(in crate::options) fn is_redis_syntax(text: &str) -> bool {
    let first = lines(text).next().and_then(|(_, line)| line.split_once(char::is_whitespace));
    first.is_some_and(|(name, value)| is_name(name) && !value.trim_start().starts_with('='))
}

/// The settings of a redis.conf, of the files that it includes, and of the command line.
#[derive(Default)]
pub(in crate::options) struct File {
    settings: Vec<Setting>,
    /// The arguments of each `user` line.
    users: Vec<Vec<String>>,
    user_names: BTreeSet<String>,
    /// The arguments of each `rename-command` line.
    renames: Vec<Vec<String>>,
    include_depth: usize,
}

impl File {
    /// Begins with the settings of a TOML file.
    pub(in crate::options) fn with(settings: Vec<Setting>) -> Self {
        Self { settings, ..Self::default() }
    }

    /// # Errors
    /// Returns a message with the number of the invalid line and the cause.
    pub(in crate::options) fn read(&mut self, text: &str) -> Result<(), String> {
        lines(text).try_for_each(|(number, line)| {
            let added = split(line).and_then(|(name, arguments)| self.add(name, arguments));
            added.map_err(|why| format!("line {number}: {why}"))
        })
    }

    /// Adds the standard input, if the command line asks for it, and then the settings of the command line.
    pub(in crate::options) fn read_command_line(&mut self, line: &CommandLine) -> Result<(), String> {
        if line.reads_stdin {
            let mut bytes = Vec::new();
            let read = std::io::stdin().read_to_end(&mut bytes).map_err(|error| error.to_string());
            read.and_then(|_| self.read_bytes(&bytes)).map_err(|why| format!("standard input: {why}"))?;
        }
        line.settings.iter().cloned().try_for_each(|(name, arguments)| self.add(name, arguments))?;
        if line.defaults >= Defaults::RedisServer && self.wants_daemon() {
            if line.reads_stdin {
                return Err(
                    "daemonize yes needs the configuration in a file, not on standard input".to_owned()
                );
            }
            self.set("daemon", "true".to_owned());
            for name in ["pidfile", "logfile"] {
                if let Some(path) = self.get(name).filter(|path| !path.is_empty()) {
                    self.set(&format!("daemon-{name}"), self.path(path).display().to_string());
                }
            }
            self.settings.retain(|(name, _)| !matches!(&**name, "daemonize" | "pidfile" | "logfile"));
        }
        Ok(())
    }

    /// `daemonize yes` is ignored if the exit of this process would end a container or a service of systemd.
    fn wants_daemon(&self) -> bool {
        self.get("daemonize").is_some_and(|value| value.eq_ignore_ascii_case("yes"))
            && !reactor::was_started_as_init()
            && std::env::var_os(SOCKET_VARIABLE).is_none()
    }

    fn read_bytes(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.read(&crate::text::decode_with_comments(bytes)?)
    }

    fn add(&mut self, name: String, arguments: Vec<String>) -> Result<(), String> {
        let value = arguments.join(" ");
        match &*name {
            _ if arguments.is_empty() => return Err(format!("{name} has no value")),
            _ if arguments.len() > 1 && SINGLE_ARGUMENT.contains(&&*name) => {
                return Err(format!("{name} takes one value; put it in quotes if it contains spaces"));
            }
            "masterauth" | "requirepass" | "rename-command" | "user" | "dir" | "unixsocket"
                if value.contains(char::REPLACEMENT_CHARACTER) =>
            {
                return Err(format!("the value of {name} is not UTF-8"));
            }
            "include" => return self.include(&self.path(&value)),
            "user" if !self.user_names.insert(arguments[0].clone()) => {
                return Err(format!("the user {:?} is declared twice", arguments[0]));
            }
            "user" => self.users.push(arguments),
            "rename-command" if arguments.len() != 2 => {
                return Err(
                    "rename-command takes a command and its new name, or \"\" to disable it".to_owned()
                );
            }
            "rename-command" => self.renames.push(arguments),
            // As part of the name, a comment would hide Redis's file.
            "appenddirname" | "appendfilename" | "dbfilename"
                if arguments.get(1).is_some_and(|word| word.starts_with('#')) =>
            {
                self.set(&name, arguments[0].clone());
            }
            "dir" => self.set(&name, self.path(&value).display().to_string()),
            _ => match self.get(&name) {
                Some(before) if REPEATED.contains(&&*name) && !before.is_empty() && !value.is_empty() => {
                    self.set(&name, format!("{before} {value}"));
                }
                _ => self.set(&name, value),
            },
        }
        Ok(())
    }

    fn include(&mut self, pattern: &Path) -> Result<(), String> {
        if self.include_depth == INCLUDE_DEPTH_MAX {
            return Err("includes are nested too deeply; does a file include itself?".to_owned());
        }
        self.include_depth += 1;
        let failed = |path: &Path, why: String| format!("include {}: {why}", path.display());
        for path in matching_files(pattern).map_err(|why| failed(pattern, why))? {
            let bytes = std::fs::read(&path).map_err(|error| failed(&path, error.to_string()))?;
            self.read_bytes(&bytes).map_err(|why| failed(&path, why))?;
        }
        self.include_depth -= 1;
        Ok(())
    }

    /// Returns the settings, completed by `defaults`.
    pub(in crate::options) fn finish(mut self, defaults: Defaults) -> Vec<Setting> {
        if defaults >= Defaults::RedisConf {
            self.follow_redis();
        }
        if defaults >= Defaults::RedisServer {
            self.set_default("appendonly", "no");
            self.set_default("save", "3600 1");
            self.set_default("cluster-announce", "node");
            self.set_default("as-redis-server", "true");
        }
        if defaults == Defaults::RedisImage {
            self.set_default("bind", "* -::*");
            if self.get("insecure-open").or(self.get("protected-mode")).is_none() {
                self.set("open-nearby", "true".to_owned());
            }
        }
        for (option, lines) in [("acl-users", &self.users), ("renamed-commands", &self.renames)] {
            if !lines.is_empty() {
                self.settings.push((option.to_owned(), serde_json::json!(lines).to_string()));
            }
        }
        self.settings
    }

    /// Where Redis and `dht` differ in a default or in the meaning of a value, translates the setting so that `dht` behaves like Redis.
    fn follow_redis(&mut self) {
        self.set_default("cluster-enabled", "no");
        if self.get("port").is_some_and(|port| port.parse() == Ok(0_u16)) {
            self.set("port", "none".to_owned());
        }
        for name in super::tls::PATHS.into_iter().chain(["aclfile", "unixsocket"]) {
            if let Some(path) = self.get(name).filter(|path| !path.is_empty()) {
                self.set(name, self.path(path).display().to_string());
            }
        }
        // Use Redis's default limit, because data from Redis may contain values of up to this size.
        self.set_default("proto-max-bulk-len", "512mb");
        self.set(REDIS_FILES, super::file_settings(&self.settings));
    }

    /// Resolves a relative path against `dir`, because Redis changes its working directory when it reads that setting.
    fn path(&self, path: &str) -> PathBuf {
        Path::new(self.get("dir").unwrap_or_default()).join(path)
    }

    fn get(&self, name: &str) -> Option<&str> {
        super::value_of(&self.settings, name)
    }

    fn find(&mut self, name: &str) -> Option<&mut Setting> {
        self.settings.iter_mut().find(|(known, _)| common_name(known) == common_name(name))
    }

    fn set(&mut self, name: &str, value: String) {
        match self.find(name) {
            Some(before) => *before = (name.to_owned(), value),
            None => self.settings.push((name.to_owned(), value)),
        }
    }

    fn set_default(&mut self, name: &str, value: &str) {
        if self.find(name).is_none() {
            self.set(name, value.to_owned());
        }
    }
}

/// Returns the same name for all synonyms of a setting. `dir` and the TLS settings differ in meaning from their options.
fn common_name(name: &str) -> &str {
    let alias =
        ALIASES.iter().find(|(alias, _)| *alias == name && name != "dir" && !name.starts_with("tls-"));
    alias.map_or(name, |(_, option)| option)
}

/// Returns the lines that are neither empty nor comments, with their numbers. LF, CRLF and CR all end a line.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')).map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Returns the files that match the argument of an `include`, in alphabetical order. The file name may contain one `*`.
fn matching_files(pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    match (pattern.to_string_lossy().matches(['*', '?', '[']).count(), name.split_once('*')) {
        (0, _) => Ok(vec![pattern.to_owned()]),
        (1, Some((prefix, suffix))) => {
            let directory = Path::new(".").join(pattern).with_file_name("");
            let entries = match std::fs::read_dir(directory) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
                entries => entries.map_err(|error| error.to_string())?,
            };
            let matches = |name: &str| {
                let is_hidden = prefix.is_empty() && name.starts_with('.');
                !is_hidden && name.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix))
            };
            let entries = entries.flatten().filter(|entry| matches(&entry.file_name().to_string_lossy()));
            let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
            files.sort();
            Ok(files)
        }
        _ => Err("the only supported wildcard is one * in the file name".to_owned()),
    }
}
