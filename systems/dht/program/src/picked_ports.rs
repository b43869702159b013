//! Remembers the free ports that a replicated node has picked, in a file of its data directory.
//!
//! Other nodes and clients know a node by its address, and a node sometimes restarts by itself. A node with `--port 0` therefore reuses
//! the ports of its previous run if they are still free.

use cli::network::free_ports;
use cli::process::logs::{self, Level};
use reactor::ExitError;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The number of free ports to try. An attempt fails if another program takes the port first. For a RESP port, it also fails if
/// the corresponding port for links between nodes is in use.
const ATTEMPTS_MAX: usize = 10;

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

    /// Calls `bind` with the port of the previous run, and then with free ports of `range`, until a call succeeds.
    pub(super) fn bind(
        &mut self,
        name: &str,
        listen: IpAddr,
        range: Range<u16>,
        bind: impl Fn(u16) -> Result<SocketAddr, ExitError>,
    ) -> Result<SocketAddr, ExitError> {
        let previous = self.ports.get(name).copied();
        let mut candidates =
            previous.into_iter().chain(free_ports::find(listen, range.clone()).take(ATTEMPTS_MAX));
        // If no candidate works, try the first port of the range, to get an error that can be reported.
        let at = candidates.find_map(|port| bind(port).ok()).map_or_else(|| bind(range.start), Ok)?;
        self.has_changed |= self.ports.insert(name.to_owned(), at.port()) != Some(at.port());
        Ok(at)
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
