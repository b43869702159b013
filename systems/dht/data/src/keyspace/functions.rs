//! Changes the function libraries of all stores. Libraries are data, so these changes are logged. Every method needs a keyspace with
//! the stores of all cores.

use super::Keyspace;
use crate::keyspace::effect::{Effect, libraries};
use scripting::Library;
use std::sync::Arc;

impl Keyspace<'_> {
    /// Adds a library. The caller has checked that its name and the names of its functions are not in use.
    pub(crate) fn add_library(&mut self, library: &Arc<Library>) {
        self.journal.record_for_all(1, &Effect::AddLibrary(&libraries::encode(library)));
        self.stores.iter_mut().for_each(|store| store.programs.libraries.insert(library));
    }

    /// Removes a library, and returns whether it existed.
    pub(crate) fn remove_library(&mut self, name: &[u8]) -> bool {
        if !self.programs().libraries.contains(name) {
            return false;
        }
        self.journal.record_for_all(1, &Effect::RemoveLibrary(name));
        for store in self.stores.iter_mut() {
            let library = store.programs.libraries.remove(name).expect("all stores have the same libraries");
            store.programs.interpreter.forget_library(&library.name);
        }
        true
    }

    /// Makes the reply wait until the last change of the libraries is durable, even if the command uses no key.
    #[inline]
    pub fn observe_programs(&mut self) {
        self.journal.observe_programs();
    }

    /// Removes all libraries.
    pub fn flush_libraries(&mut self) {
        let count = self.programs().libraries.iter().len();
        if count > 0 {
            self.journal.record_for_all(count, &Effect::FlushLibraries);
        }
        self.stores.iter_mut().for_each(|store| store.programs.clear_libraries());
    }
}
