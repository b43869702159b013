//! Compacts the memory of all stores of a core together.
//!
//! The stores of a core share the allocator's pages, so a pass empties a page only if it moves the blocks of every store. One compactor
//! therefore serves them all. It is kept in the first store, and is replaced when the core gains or loses stores.

use crate::keyspace::store::CoreCompaction;
use crate::keyspace::stores::Stores;
use state::table::Compactor;

/// The compactor sees the tables after they have grown or shrunk by this many bytes for each store. The cost of a write thus does not
/// depend on the number of stores.
const REVIEW_TURNOVER: usize = 32 * 1024;

/// Whether a [`step`] is needed. It must be called after each batch of changes, with exactly the stores that the core holds.
#[inline]
pub fn is_due(stores: &mut Stores) -> bool {
    let mut change = 0_usize;
    for index in stores.touched_indexes() {
        let store = &mut stores[index];
        let turnover = store.databases.iter().map(|(_, table)| table.turnover()).fold(0, usize::wrapping_add);
        change = change.saturating_add(turnover.abs_diff(store.compaction.turnover));
        store.compaction.turnover = turnover;
    }
    let count = stores.len();
    let Some(of_core) = stores.compaction_mut() else { return false };
    if let Some(state) = of_core.as_mut().filter(|state| state.stores == count) {
        state.unseen = state.unseen.saturating_add(change);
        if state.unseen < REVIEW_TURNOVER * count {
            return state.next.is_some();
        }
    }
    let state = of_core.take().filter(|state| state.stores == count);
    review(stores, state)
}

/// Runs one step of a compaction, and returns whether one was needed.
pub fn step(stores: &mut Stores) -> bool {
    if !is_due(stores) {
        return false;
    }
    let mut state = stores[0].compaction.of_core.take().expect("a step is due");
    let (store, database) = state.next.expect("a step is due");
    state.compactor.step(stores[store].databases.table_mut(database));
    review(stores, Some(state));
    true
}

/// Shows all tables to the compactor, which is created if `state` is `None`. Returns whether a step is needed.
#[inline(never)]
fn review(stores: &mut Stores, state: Option<Box<CoreCompaction>>) -> bool {
    let count = stores.len();
    let databases = stores.iter().map(|store| store.databases.numbers().len()).max().unwrap_or(1);
    let locate = |table: usize| (table / databases, (table % databases) as u8);
    let tables =
        (0..count * databases).map(locate).map(|(store, database)| stores[store].databases.table(database));
    let mut state = state.unwrap_or_else(|| {
        let waste = stores.iter().map(|store| store.compaction.waste).sum();
        let compactor = Compactor::inherit(tables.clone(), waste);
        Box::new(CoreCompaction { compactor, stores: count, unseen: 0, next: None })
    });
    let next = state.compactor.next_table(tables).map(locate);
    state.next = next;
    state.unseen = 0;
    // A change of the arrangement restarts a pass. Finished stores pass on no waste, so that frequent changes cannot repeat it forever.
    let finished = next.map_or(0, |(store, _)| store);
    for (index, store) in stores.iter_mut().enumerate() {
        store.compaction.waste = if index < finished { 0 } else { state.compactor.waste() / count };
        store.compaction.of_core = None;
    }
    stores[0].compaction.of_core = Some(state);
    next.is_some()
}
