//! The result of all `rename-command` settings.

use std::collections::BTreeMap;

/// The commands that clients must call by another name, or cannot call at all. ACL rules and statistics keep the original names.
#[derive(Clone, Debug, Default)]
pub struct RenamedCommands {
    /// Maps original names, in lower case, to new names. The new name of a disabled command is empty.
    pub(crate) new_names: BTreeMap<String, String>,
}

impl RenamedCommands {
    /// Returns the original name of the command that was renamed to `name`.
    #[must_use]
    pub fn original(&self, name: &[u8]) -> Option<&[u8]> {
        let found = self
            .new_names
            .iter()
            .find(|(_, new)| !new.is_empty() && name.eq_ignore_ascii_case(new.as_bytes()));
        found.map(|(original, _)| original.as_bytes())
    }

    /// Returns the original name of the command that a client calls as `name`, or `None` if that name was taken away.
    #[must_use]
    pub fn translate<'a>(&'a self, name: &'a [u8]) -> Option<&'a [u8]> {
        let is_removed = self.new_names.keys().any(|original| name.eq_ignore_ascii_case(original.as_bytes()));
        self.original(name).or((!is_removed).then_some(name))
    }
}
