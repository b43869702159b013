//! A set of function libraries, in which every library and every function has a unique name.

use scripting::Library;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Debug, Default)]
pub struct Libraries {
    by_name: BTreeMap<Box<[u8]>, Arc<Library>>,
    /// The library and the index of each function, by the function's name in lower case.
    functions: BTreeMap<Box<[u8]>, (Arc<Library>, usize)>,
}

impl Libraries {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Library>> {
        self.by_name.values()
    }

    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        self.by_name.contains_key(name)
    }

    pub(crate) fn function(&self, name: &[u8]) -> Option<&(Arc<Library>, usize)> {
        self.functions.get(&name.to_ascii_lowercase()[..])
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// Adds a library. The caller has checked that its name and the names of its functions are not in use.
    pub(crate) fn insert(&mut self, library: &Arc<Library>) {
        for (index, function) in library.functions.iter().enumerate() {
            self.functions
                .insert(function.name.as_bytes().to_ascii_lowercase().into(), (library.clone(), index));
        }
        self.by_name.insert(library.name.as_bytes().into(), library.clone());
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<Arc<Library>> {
        let library = self.by_name.remove(name)?;
        for function in &library.functions {
            self.functions.remove(function.name.to_ascii_lowercase().as_bytes());
        }
        Some(library)
    }
}
