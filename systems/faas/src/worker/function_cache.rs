//! An LRU cache of the function code that the service has sent. The service resends evicted functions on demand.

use crate::uuid::Uuid;
use machine::Blob;
use std::collections::BTreeMap;

const BYTES_MAX: usize = 256 * 1024 * 1024;

/// The code of each function, with the sequence number of its last use.
#[derive(Debug, Default)]
pub(super) struct FunctionCache {
    functions: BTreeMap<Uuid, (Blob, u64)>,
    bytes: usize,
    uses: u64,
}

impl FunctionCache {
    pub(super) fn insert(&mut self, id: Uuid, code: &[u8]) {
        self.uses += 1;
        self.bytes += code.len();
        if let Some((before, _)) = self.functions.insert(id, (Blob::from(code.to_vec()), self.uses)) {
            self.bytes -= before.len();
        }
        while self.bytes > BYTES_MAX && self.functions.len() > 1 {
            let oldest = self.functions.iter().min_by_key(|(_, (_, used))| *used);
            let Some(oldest) = oldest.map(|(id, _)| *id) else { return };
            if let Some((code, _)) = self.functions.remove(&oldest) {
                self.bytes -= code.len();
            }
        }
    }

    pub(super) fn get(&mut self, id: Uuid) -> Option<Blob> {
        let (code, used) = self.functions.get_mut(&id)?;
        self.uses += 1;
        *used = self.uses;
        Some(code.clone())
    }
}
