//! The syntax of a redis.conf: lines of quoted words, repeated settings and `include`.

use super::{REDIS_FILES, Setting, plain_name};
use std::path::{Path, PathBuf};
use wire::Outcome;
use wire::resp::{Limits, Reader};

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

/// Reads a redis.conf and the files that it includes. Where Redis and `dht` differ in a default or in the meaning of a
/// value, the setting is translated so that `dht` behaves like Redis.
///
/// # Errors
/// Returns a message with the number of the invalid line and the cause.
pub(in crate::options) fn read(text: &str) -> Result<Vec<Setting>, String> {
    let mut file = File::default();
    file.read(text)?;
    file.finish()
}

#[derive(Default)]
struct File {
    settings: Vec<Setting>,
    /// The arguments of each `user` line.
    users: Vec<Vec<String>>,
    include_depth: usize,
}

impl File {
    fn read(&mut self, text: &str) -> Result<(), String> {
        lines(text)
            .try_for_each(|(number, line)| self.add(line).map_err(|why| format!("line {number}: {why}")))
    }

    fn add(&mut self, line: &str) -> Result<(), String> {
        let (name, arguments) = split(line)?;
        let value = arguments.join(" ");
        match &*name {
            _ if arguments.is_empty() => return Err(format!("{name} has no value")),
            _ if arguments.len() > 1 && SINGLE_ARGUMENT.contains(&&*name) => {
                return Err(format!("{name} takes one value; put it in quotes if it contains spaces"));
            }
            "masterauth" | "requirepass" | "user" | "dir" | "unixsocket"
                if value.contains(char::REPLACEMENT_CHARACTER) =>
            {
                return Err(format!("the value of {name} is not UTF-8"));
            }
            "include" => return self.include(&self.path(&value)),
            "user" if self.users.iter().any(|user| user[0] == arguments[0]) => {
                return Err(format!("the user {:?} is declared twice", arguments[0]));
            }
            "user" => self.users.push(arguments),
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
            let text = String::from_utf8_lossy(&bytes);
            self.read(text.trim_start_matches('\u{feff}')).map_err(|why| failed(&path, why))?;
        }
        self.include_depth -= 1;
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Setting>, String> {
        if self.get("cluster-enabled").is_none() {
            self.set("cluster-enabled", "no".to_owned());
        }
        if self.get("port").is_some_and(|port| port.parse() == Ok(0_u16)) {
            self.set("port", "none".to_owned());
        }
        for name in super::tls::PATHS.into_iter().chain(["aclfile", "unixsocket"]) {
            if let Some(path) = self.get(name).filter(|path| !path.is_empty()) {
                self.set(name, self.path(path).display().to_string());
            }
        }
        if self.get("proto-max-bulk-len").or(self.get("max-value")).is_none() {
            // Use Redis's default limit, because data from Redis may contain values of up to this size.
            self.set("proto-max-bulk-len", "512mb".to_owned());
        }
        let stored = super::FILE_SETTINGS
            .map(|name| self.get(name).map_or(String::new(), |value| format!("{name} {value}")));
        self.set(REDIS_FILES, stored.join("\n"));
        if !self.users.is_empty() {
            self.set("acl-users", serde_json::json!(self.users).to_string());
        }
        Ok(self.settings)
    }

    /// Resolves a relative path against `dir`, because Redis changes its working directory when it reads that setting.
    fn path(&self, path: &str) -> PathBuf {
        Path::new(self.get("dir").unwrap_or_default()).join(path)
    }

    fn get(&self, name: &str) -> Option<&str> {
        super::value_of(&self.settings, name)
    }

    fn set(&mut self, name: &str, value: String) {
        match self.settings.iter_mut().find(|(known, _)| known == name) {
            Some((_, before)) => *before = value,
            None => self.settings.push((name.to_owned(), value)),
        }
    }
}

/// Returns the lines that are neither empty nor comments, with their numbers. LF, CRLF and CR all end a line.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().flat_map(|line| line.split('\r')).map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Whether `word` is a valid setting name. Dots are allowed, because the settings of Redis modules contain them.
fn is_name(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Splits a line into a name and its arguments, by Redis's rules of quoting.
fn split(line: &str) -> Result<(String, Vec<String>), String> {
    let line = format!("{line}\r\n");
    let Outcome::Done { value: words, .. } = Reader::new(Limits::default()).next(line.as_bytes()) else {
        return Err("the quotes are unbalanced".to_owned());
    };
    let mut words = words.arguments(0).map(|word| String::from_utf8_lossy(word).into_owned());
    let name = words.next().filter(|name| is_name(name)).ok_or("expected a name, a space and a value")?;
    Ok((plain_name(&name), words.collect()))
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
