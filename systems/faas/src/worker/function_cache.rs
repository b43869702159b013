//! An LRU cache of the function code that the service has sent. The service resends evicted functions on demand.

use crate::uuid::Uuid;
use machine::Blob;
use std::collections::BTreeMap;
use std::sync::Arc;

const BYTES_MAX: usize = 256 * 1024 * 1024;

/// The names and values of a function's environment variables.
pub(super) type Environment = Arc<[(Box<str>, Box<str>)]>;

#[derive(Clone, Debug)]
pub(super) struct CachedFunction {
    pub code: Blob,
    pub env: Environment,
}

impl CachedFunction {
    fn bytes(&self) -> usize {
        self.code.len() + self.env.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }
}

/// Each function, with the sequence number of its last use.
#[derive(Debug, Default)]
pub(super) struct FunctionCache {
    functions: BTreeMap<Uuid, (CachedFunction, u64)>,
    bytes: usize,
    uses: u64,
}

impl FunctionCache {
    pub(super) fn insert(&mut self, id: Uuid, function: CachedFunction) {
        self.uses += 1;
        self.bytes += function.bytes();
        if let Some((before, _)) = self.functions.insert(id, (function, self.uses)) {
            self.bytes -= before.bytes();
        }
        while self.bytes > BYTES_MAX && self.functions.len() > 1 {
            let oldest = self.functions.iter().min_by_key(|(_, (_, used))| *used);
            let Some(oldest) = oldest.map(|(id, _)| *id) else { return };
            if let Some((function, _)) = self.functions.remove(&oldest) {
                self.bytes -= function.bytes();
            }
        }
    }

    pub(super) fn get(&mut self, id: Uuid) -> Option<CachedFunction> {
        let (function, used) = self.functions.get_mut(&id)?;
        self.uses += 1;
        *used = self.uses;
        Some(function.clone())
    }
}
