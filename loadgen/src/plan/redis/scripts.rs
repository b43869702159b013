//! The Lua scripts and function libraries that are loaded into the server before a run.

use super::words::{Words, is_among};
use crate::options::text_file::read_bytes;
use sha1::{Digest as _, Sha1};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Debug, Default)]
pub(super) struct Scripts {
    /// The source of each script and library, by its digest.
    sources: BTreeMap<String, Vec<u8>>,
    /// The scripts that a capture has sent with `EVAL`. They are loaded only if it also calls them by their digest.
    evaluated: BTreeMap<String, Vec<u8>>,
    /// The names of the libraries that a capture has replaced by another version.
    replaced: BTreeSet<Vec<u8>>,
    /// The digests of the `--script` files, in the order of the options.
    pub(super) of_files: Vec<String>,
}

/// Returns whether the command with this upper-case name runs a script or a function.
pub(crate) fn is_script_call(name: &str) -> bool {
    is_among(name, "EVAL EVAL_RO EVALSHA EVALSHA_RO FCALL FCALL_RO")
}

/// Returns the name by which `EVALSHA` refers to a script.
pub(super) fn digest(source: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Sha1::digest(source))
}

/// A library is recognized by the name in its first line, such as `#!lua name=queue`.
fn library_name(source: &[u8]) -> Option<&[u8]> {
    let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    first_line
        .strip_prefix(b"#!")?
        .split(u8::is_ascii_whitespace)
        .find_map(|word| word.strip_prefix(b"name="))
}

/// Returns whether a script or a library appears to call commands.
pub(super) fn calls_commands(source: &[u8]) -> bool {
    contains(source, b".call") || contains(source, b".pcall")
}

pub(super) fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len().max(1)).any(|window| window == part)
}

impl Scripts {
    /// Reads the files unchanged, because a digest depends on every byte.
    pub(super) fn read(files: &[PathBuf]) -> Result<Self, String> {
        let mut scripts = Self::default();
        for file in files {
            let source = read_bytes(file).map_err(|why| format!("--script {}: {why}", file.display()))?;
            let digest = scripts.add(&source);
            scripts.of_files.push(digest);
        }
        Ok(scripts)
    }

    /// Adds a script or a library, and returns its digest.
    pub(super) fn add(&mut self, source: &[u8]) -> String {
        let digest = digest(source);
        self.sources.entry(digest.clone()).or_insert_with(|| source.to_vec());
        digest
    }

    /// Like [`add`](Self::add), for a source that a capture loads. Only one version of a library can be loaded before the run, so its
    /// functions become unknown once it is replaced.
    pub(super) fn add_loaded(&mut self, source: &[u8]) -> String {
        if let Some(name) = library_name(source)
            && self.sources.values().any(|known| library_name(known) == Some(name) && known != source)
        {
            self.replaced.insert(name.to_vec());
            return digest(source);
        }
        self.add(source)
    }

    /// Remembers a script for [`require`](Self::require), and returns its digest.
    pub(super) fn add_evaluated(&mut self, source: &[u8]) -> String {
        let digest = digest(source);
        self.evaluated.entry(digest.clone()).or_insert_with(|| source.to_vec());
        digest
    }

    /// Makes sure that a script is loaded before the run. Returns its source, if that is known.
    pub(super) fn require(&mut self, digest: &str) -> Option<&Vec<u8>> {
        self.sources.extend(self.evaluated.remove_entry(digest));
        self.sources.get(digest)
    }

    /// Returns the source of the library that contains the name in quotes, as it does when it registers the function.
    pub(super) fn library_of(&self, name: &[u8]) -> Option<&Vec<u8>> {
        let quoted = [b"'", b"\""].map(|quote| [&quote[..], name, &quote[..]].concat());
        let mut libraries = self
            .sources
            .values()
            .filter(|source| library_name(source).is_some_and(|library| !self.replaced.contains(library)));
        libraries.find(|source| quoted.iter().any(|name| contains(source, name)))
    }

    /// Returns the sorted digests of the scripts and libraries that are loaded before the run.
    pub(super) fn digests(&self) -> impl Iterator<Item = &String> {
        self.sources.keys()
    }

    pub(super) fn load_commands(&self) -> impl Iterator<Item = Words> {
        self.sources.values().map(|source| {
            let command =
                if library_name(source).is_some() { "FUNCTION LOAD REPLACE" } else { "SCRIPT LOAD" };
            command.split(' ').map(Vec::from).chain([source.clone()]).collect()
        })
    }
}
