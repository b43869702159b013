//! This core's part of a [comparison of the nodes' data](crate::replication). Such a comparison is called a check. The core hashes its keys
//! in small steps, and hands large values to a pool thread for hashing.

use super::Engine;
use crate::execution::outbox::Shipment;
use crate::execution::snapshot::{STEP_BYTES, STEP_ENTRIES};
use crate::execution::transaction::Transaction;
use crate::keyspace::checksum::Checksum;
use crate::keyspace::snapshot::Snapshot;
use crate::keyspace::store::Store;
use crate::log::SEQUENCER;
use crate::log::export::rebuild::rebuild;
use crate::message::{DhtContext, Message, ToReplica};
use crate::timer::Timer;
use crate::values::ValueRef;
use core::time::Duration;
use machine::{Parcel, Ticket, WallTime, Work};
use twox_hash::XxHash3_64;

/// The pause between steps. With this pause, a core checks about 100,000 keys per second.
const STEP_INTERVAL: Duration = Duration::from_millis(1);

/// Identifies the `run_blocking` call in which a pool thread hashes large values.
pub(crate) const CHECK_WORK: Ticket = Ticket(1);

#[derive(Debug, Default)]
pub(super) struct CheckSteps {
    /// The timer is set, or a pool thread is working.
    is_waiting: bool,
    /// A check's `cutoff`, and the sum of hashes that a pool thread has computed for that check. The cutoff is the time by which the check
    /// must finish, and also serves as its id.
    from_pool: Option<(WallTime, u64)>,
}

pub(super) fn begin_check(store: &mut Store, cutoff: WallTime) {
    store.end_check();
    store.check = Some(Box::new(Snapshot::new(Checksum::new(cutoff, hash_value))));
}

fn hash_value(seed: u64, value: ValueRef<'_>) -> u64 {
    let chain = XxHash3_64::oneshot_with_seed;
    match value {
        ValueRef::String(value) => chain(seed, value.as_bytes()),
        // The order of members and fields differs between nodes. Their hashes are added up, because a sum does not depend on the order.
        ValueRef::Set(set) => {
            set.iter().map(|member| member.with_bytes(|bytes| chain(!seed, bytes))).fold(0, u64::wrapping_add)
        }
        ValueRef::Hash(hash) => {
            let fields = hash.iter().map(|field| {
                field
                    .value
                    .with_bytes(|bytes| chain(chain(seed ^ field.expiry.unwrap_or(0), field.name), bytes))
            });
            fields.fold(0, u64::wrapping_add)
        }
        ValueRef::List(_) | ValueRef::SortedSet(_) | ValueRef::Stream(_) => {
            let mut hash = seed;
            rebuild(b"", value, None, &mut |words| {
                hash = words.iter().fold(hash, |hash, word| chain(hash, word));
                true
            });
            hash
        }
    }
}

impl Engine {
    /// On the leader, starts the transaction that begins a check on all cores at the same moment.
    pub(crate) fn submit_check(&mut self, cutoff: WallTime) {
        self.submit(Transaction::for_check(cutoff, self.shard));
    }

    pub(super) fn begin_check_on(&mut self, stores: &mut [Box<Store>], cutoff: WallTime) {
        stores.iter_mut().for_each(|store| begin_check(store, cutoff));
        self.send_effects();
        let term = self.role.replicated().map_or(0, |state| state.term());
        self.outbox.ship(SEQUENCER, Shipment::CheckPoint { cutoff, term });
    }

    /// At the end of a turn, schedules the next step of the check, or reports its result.
    pub(super) fn continue_check(&mut self, cx: &mut impl DhtContext) {
        let Some(store) = self.store.as_mut().filter(|_| !self.check_steps.is_waiting) else { return };
        let Some(check) = &mut store.check else { return };
        let cutoff = check.output.cutoff;
        if let Some((_, sum)) = self.check_steps.from_pool.take().filter(|(of, _)| *of == cutoff) {
            check.output.sum = check.output.sum.wrapping_add(sum);
        }
        if self.now >= cutoff {
            return store.end_check();
        } else if let Some(hash_large) = check.output.take_large() {
            cx.run_blocking(CHECK_WORK, Work::new(move || Parcel::new((cutoff, hash_large()), 0)));
        } else if check.has_scanned_all() {
            cx.send_to_core(
                SEQUENCER,
                Message::ToReplica(ToReplica::Checksum { check: cutoff.micros(), sum: check.output.sum }),
            );
            return store.end_check();
        } else {
            cx.set_timer(Timer::CheckStep.id(), STEP_INTERVAL);
        }
        self.check_steps.is_waiting = true;
    }

    pub(crate) fn on_check_timer(&mut self) {
        self.check_steps.is_waiting = false;
        if let Some(Store { check: Some(check), databases, .. }) = self.store.as_deref_mut() {
            check.scan_some(databases, STEP_ENTRIES, STEP_BYTES);
        }
    }

    pub(crate) fn on_check_work_done(&mut self, result: Parcel) {
        self.check_steps = CheckSteps {
            is_waiting: false,
            from_pool: Some(result.open().expect("the work returns a cutoff and a sum")),
        };
    }
}
