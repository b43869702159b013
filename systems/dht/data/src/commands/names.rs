//! The names by which clients and scripts call commands, after `rename-command`.

use crate::commands::row::Command;
use crate::commands::table::{self, COMMANDS, Places};
use crate::config::renamed_commands::RenamedCommands;

/// A look-up table without the renamed commands. New names are searched only after a miss, so other commands cost no more than without
/// renaming.
#[derive(Debug)]
pub struct CommandNames {
    places: Places,
    pub renamed: RenamedCommands,
}

impl Default for CommandNames {
    fn default() -> Self {
        Self { places: table::PLACES, renamed: RenamedCommands::default() }
    }
}

impl CommandNames {
    pub fn new(renamed: RenamedCommands) -> Self {
        let is_renamed = COMMANDS.each_ref().map(|command| renamed.new_names.contains_key(command.name));
        Self { places: table::places_without(&is_renamed), renamed }
    }

    /// Returns the command that now has this name, ignoring case.
    #[inline]
    pub fn find(&self, name: &[u8]) -> Option<&'static Command> {
        table::find_in(&self.places, name).or_else(|| self.find_renamed(name))
    }

    #[cold]
    fn find_renamed(&self, name: &[u8]) -> Option<&'static Command> {
        table::find(self.renamed.original(name)?)
    }

    /// Returns the new name of a command if it has one. It is empty if the command is disabled.
    #[inline]
    pub fn new_name(&self, original: &str) -> Option<&str> {
        self.renamed.new_names.get(original).map(String::as_str)
    }

    /// Whether a command or subcommand can be called by any name.
    pub(crate) fn is_enabled(&self, command: &Command) -> bool {
        self.new_name(COMMANDS[usize::from(command.parent)].name) != Some("")
    }
}
