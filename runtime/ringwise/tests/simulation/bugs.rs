//! The planted bugs, and a test for each of them. Such a test switches its bug on, and expects the program's test to fail with a
//! message that this bug causes.

use crate::{bank, counter, gateway, log, paxos, register, squares};
use ringwise::sim::Runs;
use ringwise::world::{self, World};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// Each bug must be found within this many seeds.
const SEEDS_MAX: u64 = 1000;

thread_local! {
    /// All simulated nodes of a test run on its thread.
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

macro_rules! bugs {
    ($($bug:ident, $test:ident: $program:ident, $($symptom:expr),+;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Bug {
            $($bug),*
        }

        $(#[test]
        fn $test() {
            find(Bug::$bug, $program::settings, $program::test, &[$($symptom),+]);
        })*
    };
}

const LOST: &str = "the log has lost record";
const INVENTED: &str = "the log has a record that nobody has sent";
const OLD_VALUE: &str = "the register has lost value";
const DAMAGED: &str = "the value is damaged";
const WRONG_BALANCES: &str = "the balances do not match the transfers";
const REPEATED: &str = "was issued twice";
const NO_REPLY: &str = "a reply is missing";
const WRONG_REPLY: &str = "the reply belongs to another request";
const NOT_LINEARIZABLE: &str = "the history is not linearizable";

bugs! {
    NoFileSync, finds_a_missing_sync_of_a_file: log, LOST;
    NoDirectorySync, finds_a_missing_sync_of_a_directory: log, LOST;
    RenameBeforeSync, finds_a_rename_before_the_sync: log, LOST;
    RewriteInPlace, finds_a_rewrite_in_place: log, LOST;
    EarlyAcknowledgement, finds_an_early_acknowledgement: log, LOST;
    EndReadAfterSync, finds_a_group_commit_that_reads_the_end_after_its_sync: log, LOST;
    RetriedSync, finds_a_retried_sync: log, LOST;
    RecoveryTrustsCache, finds_a_recovery_that_trusts_the_page_cache: log, LOST;
    TornTailAccepted, finds_a_torn_tail_that_is_accepted: log, INVENTED;
    TornTailKept, finds_appends_behind_a_torn_tail: log, LOST;
    PartialWriteKept, finds_appends_behind_a_partial_write: log, LOST;
    FullDiskIgnored, finds_an_ignored_full_disk: log, LOST;
    SharedOffset, finds_two_writes_at_one_offset: log, LOST;
    UnsyncedRead, finds_a_read_of_unsynced_records: log, LOST;
    ShortRead, finds_a_short_read: log, INVENTED;
    NoJournal, finds_a_write_of_several_sectors_that_is_taken_for_atomic: register, DAMAGED;
    UnsyncedJournal, finds_an_overwrite_before_the_sync_of_its_journal: register, DAMAGED;
    UnsyncedTruncation, finds_a_truncation_without_a_sync: register, OLD_VALUE;
    FragileRecovery, finds_a_recovery_that_does_not_survive_a_crash: register, DAMAGED;
    UnsyncedParent, finds_a_new_directory_whose_parent_is_not_synced: register, OLD_VALUE;
    EarlyRemoval, finds_a_removal_before_the_replacement_is_durable: register, OLD_VALUE;
    LeftoverFile, finds_a_leftover_temporary_file: register, DAMAGED;
    ListingOrder, finds_a_reliance_on_the_order_of_a_directory: register, OLD_VALUE;
    WallClockOrder, finds_a_reliance_on_the_wall_clock: register, OLD_VALUE;
    ShortWrite, finds_a_short_write: register, DAMAGED, NO_REPLY;
    TimeoutAsFailure, finds_a_timeout_that_is_taken_for_a_failure: gateway, "a refused order was executed";
    StaleReply, finds_a_stale_reply: gateway, WRONG_REPLY;
    NoTimeout, finds_an_endless_wait_for_a_dead_peer: gateway, NO_REPLY;
    StaleBalance, finds_a_state_that_changes_across_an_await: bank, WRONG_BALANCES;
    CancelledTransfer, finds_a_cancelled_operation: bank, WRONG_BALANCES;
    LockOrder, finds_a_deadlock_between_shards: bank, "has had no reply";
    RepeatedRetry, finds_a_retry_that_repeats_a_write: bank, WRONG_BALANCES;
    HastyStop, finds_a_stop_that_drops_acknowledged_work: bank, WRONG_BALANCES;
    TrustedLease, finds_a_lease_under_a_paused_node: counter, REPEATED;
    StaleCache, finds_a_cache_that_outlives_its_lease: counter, REPEATED;
    TaskOrder, finds_a_reliance_on_the_order_of_tasks: squares, WRONG_REPLY;
    ClosureOrder, finds_a_reliance_on_the_order_of_blocking_closures: squares, WRONG_REPLY;
    MessageOrder, finds_a_reliance_on_the_order_of_messages: squares, "the input has arrived";
    LostWakeUp, finds_a_lost_wake_up: squares, NO_REPLY;
    CancelledRead, finds_a_cancelled_read: squares, NO_REPLY, WRONG_REPLY;
    UnsyncedVote, finds_a_vote_that_is_not_synced: paxos, NOT_LINEARIZABLE;
    UnsyncedAcceptorFile, finds_an_acceptor_that_can_lose_its_file: paxos, NOT_LINEARIZABLE;
    BrokenPromise, finds_a_broken_promise: paxos, NOT_LINEARIZABLE;
    FirstPromiseWins, finds_a_proposer_that_ignores_the_latest_value: paxos, NOT_LINEARIZABLE;
    SmallQuorum, finds_a_quorum_that_is_too_small: paxos, NOT_LINEARIZABLE;
    SilenceAsVote, finds_a_timeout_that_counts_as_a_vote: paxos, NOT_LINEARIZABLE;
    LocalRead, finds_a_read_without_a_quorum: paxos, NOT_LINEARIZABLE;
    NoWriteBack, finds_a_read_that_is_not_written_back: paxos, NOT_LINEARIZABLE;
    RetriedProposal, finds_a_proposal_that_is_applied_twice: paxos, NOT_LINEARIZABLE;
    UnknownAsRefused, finds_an_unknown_outcome_that_is_reported_as_a_refusal: paxos, NOT_LINEARIZABLE;
}

impl Bug {
    pub(crate) fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}

/// The test harness hides the report of the expected failure, because this test passes. Shrinking takes long, so it needs the variable
/// `RINGWISE_SHRINK`.
fn find(bug: Bug, settings: fn(Runs) -> Runs, test: impl AsyncFn(World) + 'static, symptoms: &[&str]) {
    PLANTED.set(Some(bug));
    let last_seed = Rc::new(Cell::new(0));
    let own = last_seed.clone();
    let test = async move |world: World| {
        own.set(world.seed());
        test(world).await;
    };
    let runs = world::seeds(SEEDS_MAX).shrink(std::env::var_os("RINGWISE_SHRINK").is_some());
    let outcome = catch_unwind(AssertUnwindSafe(|| world::run(settings(runs), test)));
    PLANTED.set(None);
    let panic = outcome.expect_err("no seed has found the bug");
    let message = panic.downcast_ref::<String>().expect("the simulator formats its messages");
    let is_expected = symptoms.iter().any(|symptom| message.contains(symptom));
    assert!(is_expected, "the test has failed for another reason: {message}");
    println!("found {bug:?} within {} seeds", last_seed.get() + 1);
}
