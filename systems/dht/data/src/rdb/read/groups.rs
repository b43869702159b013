//! Decodes a consumer group. The input first lists the group's pending entries. It then lists the consumers, each with the IDs that it owns.

use super::input::{Input, Result, ensure, invalid};
use super::value::{Consumer, Group};
use crate::rdb::format::value_type::{STREAM_3, STREAM_5};
use crate::values::stream::{Activity, Delivery, Id, Position};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct GroupReader {
    value_type: u8,
    name: Vec<u8>,
    position: Position,
    pending_left: u64,
    /// The time and the count of each delivery whose consumer has not been read yet.
    unowned: BTreeMap<Id, (u64, u64)>,
    /// `None` until the number of consumers has been read.
    consumers_left: Option<u64>,
    consumers: BTreeMap<Vec<u8>, Activity>,
    /// The consumer whose IDs are being read, and the number of its unread IDs.
    owner: Vec<u8>,
    owned_left: u64,
    has_read_released: bool,
}

impl GroupReader {
    pub(super) fn new(value_type: u8, name: Vec<u8>, position: Position, pending_count: u64) -> Self {
        Self { value_type, name, position, pending_left: pending_count, ..Self::default() }
    }

    /// Returns the group for a new piece. It has only the consumer whose IDs are being read.
    pub(super) fn begin_piece(&self) -> Group {
        let consumers = Vec::from_iter((self.owned_left > 0).then(|| self.current_owner()));
        Group { name: self.name.clone(), position: self.position, consumers }
    }

    fn current_owner(&self) -> Consumer {
        let activity = self.consumers.get(&self.owner).copied().unwrap_or_default();
        Consumer { name: self.owner.clone(), activity, pending: Vec::new() }
    }

    /// Reads one item into `group`, and returns whether the group is complete. Nothing changes if the input is truncated.
    pub(super) fn step(&mut self, input: &mut Input<'_>, group: &mut Group) -> Result<bool> {
        match self.consumers_left {
            None if self.pending_left > 0 => self.read_pending(input)?,
            None => self.consumers_left = Some(input.length()?),
            Some(_) if self.owned_left > 0 => {
                let owner = group.consumers.last_mut().expect("a piece has the current owner");
                owner.pending.push(self.read_owned(input)?);
            }
            Some(left @ 1..) => {
                self.read_consumer(input)?;
                self.consumers_left = Some(left - 1);
                group.consumers.push(self.current_owner());
            }
            // Entries that were released with XNACK have no owner. Redis shows them under the empty name, so they are assigned to a
            // consumer with that name.
            Some(0) if self.value_type >= STREAM_5 && !self.has_read_released => {
                self.owned_left = input.length()?;
                self.owner.clear();
                self.has_read_released = true;
                group.consumers.extend((self.owned_left > 0).then(|| self.current_owner()));
            }
            Some(0) => {
                ensure(self.unowned.is_empty(), "a group has a pending entry without a consumer")?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read_pending(&mut self, input: &mut Input<'_>) -> Result {
        let id = input.raw_id()?;
        let delivery = (input.time()?.max(0) as u64, input.length()?);
        self.pending_left -= 1;
        ensure(self.unowned.insert(id, delivery).is_none(), "a group has the same pending entry twice")
    }

    fn read_consumer(&mut self, input: &mut Input<'_>) -> Result {
        let name = input.string()?.into_owned();
        let seen_ms = input.time()?.max(0) as u64;
        let active_ms =
            if self.value_type >= STREAM_3 { input.time()?.try_into().ok() } else { Some(seen_ms) };
        self.owned_left = input.length()?;
        self.owner.clone_from(&name);
        let is_new = self.consumers.insert(name, Activity { seen_ms, active_ms }).is_none();
        ensure(is_new, "a group has the same consumer twice")
    }

    fn read_owned(&mut self, input: &mut Input<'_>) -> Result<Delivery> {
        let id = input.raw_id()?;
        let Some((time_ms, count)) = self.unowned.remove(&id) else {
            return invalid("a consumer has an entry that is not pending, or that another consumer has");
        };
        self.owned_left -= 1;
        Ok(Delivery { id, time_ms, count })
    }
}
