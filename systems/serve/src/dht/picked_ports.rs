//! Remembers the free ports that a replicated node has picked, in a file of its data directory.
//!
//! Other nodes and clients know a node by its address, and a node sometimes restarts by itself. With `--port 0`, it therefore uses the same
//! ports again if they are still free.

use crate::logs::{self, Level};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The file has one line of `NAME PORT` for each port.
pub(super) struct PickedPorts {
    file: PathBuf,
    ports: BTreeMap<String, u16>,
    has_changed: bool,
}

impl PickedPorts {
    /// Reads the file in the data directory. If the file is missing or damaged, the node picks new ports.
    pub(super) fn read(data: &Path) -> Self {
        let file = data.join("ports");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let ports = lines.filter_map(|(name, port)| Some((name.to_owned(), port.parse().ok()?))).collect();
        Self { file, ports, has_changed: false }
    }

    pub(super) fn get(&self, name: &str) -> Option<u16> {
        self.ports.get(name).copied()
    }

    pub(super) fn set(&mut self, name: &str, port: u16) {
        self.has_changed |= self.ports.insert(name.to_owned(), port) != Some(port);
    }

    /// Writes the file if a port has changed. Call it only after this process has locked the data directory.
    pub(super) fn save(&self) {
        let text: String = self.ports.iter().map(|(name, port)| format!("{name} {port}\n")).collect();
        if self.has_changed
            && let Err(error) = std::fs::write(&self.file, text)
        {
            logs::say(
                Level::Warn,
                &format!("cannot write {}, so a restart will change the ports: {error}", self.file.display()),
            );
        }
    }
}
