//! The contents of hashes and lists. A long element stays on disk unless the input has it in a packed block.

use super::text::Text;
use std::collections::{HashMap, VecDeque};

pub(super) type List = VecDeque<Text>;

#[derive(Debug)]
pub(super) struct Field {
    pub(super) value: Text,
    /// The expiry time, in milliseconds since 1970. It may be in the past.
    pub(super) expiry: Option<i64>,
    /// The order of insertion, which servers preserve in a small hash.
    order: u64,
}

#[derive(Debug, Default)]
pub(super) struct Hash {
    fields: HashMap<Vec<u8>, Field>,
    insertions: u64,
}

impl Hash {
    pub(super) fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub(super) fn get(&mut self, name: &[u8]) -> Option<&mut Field> {
        self.fields.get_mut(name)
    }

    /// Sets the value and the expiry of a field, and returns whether the field is new.
    pub(super) fn set(&mut self, name: Vec<u8>, value: Text, expiry: Option<i64>) -> bool {
        self.insertions += 1;
        let order = self.fields.get(&name).map_or(self.insertions, |field| field.order);
        self.fields.insert(name, Field { value, expiry, order }).is_none()
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.fields.remove(name);
    }

    /// Returns a copy of the hash. Values on disk are shared instead of copied.
    pub(super) fn share(&mut self) -> Self {
        let fields = self.fields.iter_mut();
        let fields =
            fields.map(|(name, field)| (name.clone(), Field { value: field.value.share(), ..*field }));
        Self { fields: fields.collect(), insertions: self.insertions }
    }

    /// Returns the fields that have not expired at `now_ms`, in the order of insertion.
    pub(super) fn into_live_fields(self, now_ms: i64) -> Vec<(Vec<u8>, Field)> {
        let is_live = |(_, field): &(_, Field)| field.expiry.is_none_or(|expiry| expiry > now_ms);
        let mut fields: Vec<_> = self.fields.into_iter().filter(is_live).collect();
        fields.sort_unstable_by_key(|(_, field)| field.order);
        fields
    }
}
