//! `dht salvage` writes a new data directory with everything that an old one held before its first damage, or before a flush.
//! It never changes the old directory.

use crate::data_directory;
use clap::Args;
use dht::export::Restored;
use machine::NodeId;
use reactor::{ExitError, FirstSnapshot, LogError};
use std::io::Write as _;
use std::path::{self, PathBuf};

/// The options of `dht salvage`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// The data directory of a stopped server. It is only read
    #[arg(value_name = "DIR")]
    data: PathBuf,
    /// The data directory to write, which must be new or empty
    #[arg(value_name = "NEW-DIR")]
    target: PathBuf,
    /// Stop before the FLUSHALL or FLUSHDB that has this number in the output of `dht check`
    #[arg(long, value_name = "NUMBER")]
    before_flush: Option<usize>,
    /// ID of the node that wrote the directory
    #[arg(long, default_value_t = 0)]
    id: u16,
}

/// Writes the new directory, and prints what it holds.
///
/// # Errors
/// Status 2 if the target or the flush is wrong. Status 5 if nothing can be read, or the target cannot be written.
pub(crate) fn run(options: &Options) -> Result<(), ExitError> {
    options.check_target()?;
    let (restored, ending) = options.read()?;
    let snapshot = FirstSnapshot::begin(&options.target, NodeId(options.id), "dht", dht::LOG_VERSION)?;
    let mut snapshot = snapshot.ok_or_else(|| options.wrong_target("is not empty"))?;
    restored.write_snapshot(|part| snapshot.write(part))?;
    snapshot.commit_for_good()?;
    let scope = if restored.has_all_slots() { "" } else { " of one shard" };
    // Ignore write errors, because the reader may have closed the pipe.
    let _ = writeln!(
        std::io::stdout(),
        "{ending}\nwrote {} keys{scope} to {}",
        restored.len(),
        options.target.display()
    );
    eprintln!(
        "only keys and functions are salvaged: not loaded scripts, nor the users, stored settings and members of a cluster"
    );
    Ok(())
}

impl Options {
    fn check_target(&self) -> Result<(), ExitError> {
        let target = path::absolute(&self.target).unwrap_or_default();
        let parent = target.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
        if parent.zip(self.data.canonicalize().ok()).is_some_and(|(parent, data)| parent.starts_with(data)) {
            return Err(self.wrong_target("is within the directory to salvage"));
        }
        // The root of a new ext4 volume contains `lost+found`.
        if target.read_dir().into_iter().flatten().flatten().any(|entry| entry.file_name() != "lost+found") {
            return Err(self.wrong_target("is not empty"));
        }
        Ok(())
    }

    fn wrong_target(&self, problem: &str) -> ExitError {
        ExitError::misuse(format!("{} {problem}: name a new directory", self.target.display()))
    }

    /// Returns the data, and a line that tells where the replay has ended.
    fn read(&self) -> Result<(Restored, String), ExitError> {
        let mut restored = Restored::listing_flushes(self.before_flush);
        let damage = match data_directory::read(&self.data, self.id, &mut restored) {
            Ok(_) => None,
            Err(LogError::Damaged(damage)) => Some(damage),
            Err(error) => return Err(error.into()),
        };
        let ending = match (self.before_flush, damage) {
            (Some(number), _) if restored.has_stopped_at_flush() => format!("stopped before flush {number}"),
            (Some(number), _) => {
                return Err(ExitError::misuse(format!(
                    "the log has no flush {number}: `dht check` lists the flushes since the last snapshot, and earlier ones cannot be undone"
                )));
            }
            (None, Some(damage)) if restored.is_empty() && restored.libraries().next().is_none() => {
                return Err(ExitError::unreadable(format!(
                    "{damage}; no keys precede this damage, so restore a backup"
                )));
            }
            (None, Some(damage)) => format!("stopped at damage, so later data may be missing: {damage}"),
            (None, None) => "found no damage".to_owned(),
        };
        Ok((restored, ending))
    }
}
