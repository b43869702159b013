//! Checks the setting `rename-command` against the command table.

use crate::commands::acl_rules::is_known;
use crate::commands::needs::PIPE_COMMAND;
use crate::commands::table;
use crate::config::renamed_commands::RenamedCommands;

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
