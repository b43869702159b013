//! Makes a backup from the directory of one stopped node of any replicated app, for when the other nodes are lost.
//!
//! ```text
//! cargo run -p ringwise --features raft --example backup -- DIRECTORY NODE NEW_FILE
//! ```

use ringwise::{Runtime, app::App};
use std::{fs::File, io::Write, os::unix::fs::OpenOptionsExt};

fn main() -> ringwise::Result {
    let [_, directory, node, path] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: backup DIRECTORY NODE NEW_FILE".into());
    };
    let backup = Runtime::new(App::new()).data(directory).backup_of_node(node.parse()?)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(&backup)?;
    Ok(file.sync_all()?)
}
