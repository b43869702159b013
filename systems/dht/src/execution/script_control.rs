//! The state that a script on a pool thread shares with the cores, so that a core can stop the script.

use core::sync::atomic::AtomicU8;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use dht_data::protocol::errors::{Error, Result};
use std::sync::{Mutex, MutexGuard};

const READING: u8 = 0;
const WRITING: u8 = 1;
const KILLED: u8 = 2;
const OUT_OF_TIME: u8 = 3;
const SHUTTING_DOWN: u8 = 4;

type Words = Vec<Box<[u8]>>;

#[derive(Debug, Default)]
pub(crate) struct ScriptControl {
    state: AtomicU8,
    function_call: Mutex<Option<Words>>,
}

impl ScriptControl {
    /// Records the start of a script. It is called for each script, because one EXEC may contain several. If the request is an FCALL,
    /// `function_call` has its words.
    pub(super) fn begin(&self, function_call: Option<&[&[u8]]>) {
        *self.function_call() = function_call.map(|words| words.iter().map(|word| (*word).into()).collect());
        let _ = self.state.try_update(AcqRel, Acquire, |state| (state == WRITING).then_some(READING));
    }

    /// The request that is running, if it calls a function.
    pub(super) fn function_call(&self) -> MutexGuard<'_, Option<Words>> {
        self.function_call.lock().expect("nothing panics under the lock")
    }

    /// Clears a kill request after the script has been ended, because a kill applies to only one script.
    pub(super) fn acknowledge(&self) {
        let _ = self.state.compare_exchange(KILLED, READING, AcqRel, Acquire);
    }

    /// Records that the script is about to write. From then on, the script cannot be killed.
    pub(super) fn begin_write(&self) {
        let _ = self.state.compare_exchange(READING, WRITING, AcqRel, Acquire);
    }

    /// Returns the start of the error message if the script must end.
    pub(super) fn reason_to_end(&self) -> Option<&'static str> {
        match self.state.load(Acquire) {
            READING | WRITING => None,
            KILLED => Some("ERR Script killed by user with SCRIPT KILL..."),
            OUT_OF_TIME => {
                Some("ERR Script killed because it has reached the time limit (script-time-limit).")
            }
            _ => Some("ERR Script killed because the server is shutting down."),
        }
    }

    /// Executes SCRIPT KILL or FUNCTION KILL.
    pub(super) fn kill(&self, is_function: bool) -> Result {
        const UNKILLABLE: &str = "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait \
            the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.";
        if is_function != self.function_call().is_some() && self.state.load(Acquire) != WRITING {
            return Err(self.busy());
        }
        match self.state.compare_exchange(READING, KILLED, AcqRel, Acquire) {
            Err(WRITING) => Err(UNKILLABLE.into()),
            _ => Ok(()),
        }
    }

    pub(super) fn end_at_time_limit(&self) {
        self.state.store(OUT_OF_TIME, Release);
    }

    pub(super) fn end_at_shutdown(&self) {
        self.state.store(SHUTTING_DOWN, Release);
    }

    /// The error that other clients get.
    pub(super) fn busy(&self) -> Error {
        Error::new(if self.function_call().is_some() {
            "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
        } else {
            "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
        })
    }
}
