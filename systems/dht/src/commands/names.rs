//! The names by which clients and scripts call commands, after `rename-command`.

use crate::commands::acl_rules::is_known;
use crate::commands::needs::PIPE_COMMAND;
use crate::commands::row::Command;
use crate::commands::table::{self, COMMANDS, Places};
use crate::config::renamed_commands::RenamedCommands;

/// A look-up table without the renamed commands. New names are searched only after a miss, so other commands cost no more than without
/// renaming.
#[derive(Debug)]
pub(crate) struct CommandNames {
    places: Places,
    pub(crate) renamed: RenamedCommands,
}

impl Default for CommandNames {
    fn default() -> Self {
        Self { places: table::PLACES, renamed: RenamedCommands::default() }
    }
}

impl CommandNames {
    pub(crate) fn new(renamed: RenamedCommands) -> Self {
        let is_renamed = COMMANDS.each_ref().map(|command| renamed.new_names.contains_key(command.name));
        Self { places: table::places_without(&is_renamed), renamed }
    }

    /// Returns the command that now has this name, ignoring case.
    #[inline]
    pub(crate) fn find(&self, name: &[u8]) -> Option<&'static Command> {
        table::find_in(&self.places, name).or_else(|| self.find_renamed(name))
    }

    #[cold]
    fn find_renamed(&self, name: &[u8]) -> Option<&'static Command> {
        table::find(self.renamed.original(name)?)
    }

    /// Returns the new name of a command if it has one. It is empty if the command is disabled.
    #[inline]
    pub(crate) fn new_name(&self, original: &str) -> Option<&str> {
        self.renamed.new_names.get(original).map(String::as_str)
    }

    /// Whether a command or subcommand can be called by any name.
    pub(crate) fn is_enabled(&self, command: &Command) -> bool {
        self.new_name(COMMANDS[usize::from(command.parent)].name) != Some("")
    }
}

impl RenamedCommands {
    /// Renames the command that now has the name `from`, or disables it if `to` is empty.
    ///
    /// # Errors
    /// Returns a message if there is no such command, or if the new name is in use.
    pub fn rename(&mut self, from: &str, to: &str) -> Result<(), &'static str> {
        let original = self.translate(from.as_bytes()).map(<[u8]>::to_ascii_lowercase);
        let original = original
            .filter(|name| is_known(name) && !name.starts_with(b"@"))
            .ok_or("there is no such command")?;
        if original.contains(&b'|') {
            return Err("a subcommand cannot be renamed; deny it with an ACL rule");
        }
        let is_taken = self.original(to.as_bytes()).is_some()
            || self.translate(to.as_bytes()).and_then(table::find).is_some()
            || to.as_bytes().eq_ignore_ascii_case(PIPE_COMMAND);
        if is_taken && !to.eq_ignore_ascii_case(from) {
            return Err("another command already has the new name");
        }
        let original = String::from_utf8_lossy(&original).into_owned();
        if to.eq_ignore_ascii_case(&original) {
            self.new_names.remove(&original);
        } else {
            self.new_names.insert(original, to.to_owned());
        }
        Ok(())
    }
}
