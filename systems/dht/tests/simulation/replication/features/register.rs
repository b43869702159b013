//! Checks the history of a value that is overwritten, removed and read. No two writes store the same value.
//!
//! A read may return a value only until the value is known to have been replaced. That is the case once an operation has ended that began
//! after the value had taken effect, and that wrote or read something else.

use machine::Instant;

/// A value is identified by the index of its write. `None` means that there is no value.
pub(super) type Version = Option<usize>;

#[derive(Debug)]
struct Operation {
    version: Version,
    is_write: bool,
    began: Instant,
    /// The time of the reply. Without a reply, a write may take effect at any later time, or never.
    ended: Option<Instant>,
    is_refused: bool,
}

#[derive(Debug)]
pub(super) struct Register(Vec<Operation>);

impl Default for Register {
    /// Returns a register without a value.
    fn default() -> Self {
        let start = Instant::ZERO;
        Self(vec![Operation {
            version: None,
            is_write: true,
            began: start,
            ended: Some(start),
            is_refused: false,
        }])
    }
}

impl Register {
    /// Records the start of a write or a removal. Returns its index, which is also the version that a write must store.
    pub(super) fn begin_write(&mut self, is_removal: bool, now: Instant) -> usize {
        let index = self.0.len();
        let version = (!is_removal).then_some(index);
        self.0.push(Operation { version, is_write: true, began: now, ended: None, is_refused: false });
        index
    }

    pub(super) fn end_write(&mut self, index: usize, is_refused: bool, now: Instant) {
        self.0[index].is_refused = is_refused;
        self.0[index].ended = (!is_refused).then_some(now);
    }

    pub(super) fn add_read(&mut self, version: Version, began: Instant, now: Instant) {
        self.0.push(Operation { version, is_write: false, began, ended: Some(now), is_refused: false });
    }

    /// Whether a write has been acknowledged by this time.
    pub(super) fn was_written_by(&self, time: Instant) -> bool {
        self.0.iter().any(|write| write.version.is_some() && write.ended.is_some_and(|ended| ended <= time))
    }

    /// Asserts that some write explains each read. If `may_vanish` is set, a read may find no value at any time, but the value must then
    /// not return.
    pub(super) fn check(&self, name: &str, may_vanish: bool) {
        for read in self.0.iter().filter(|read| !read.is_write && (read.version.is_some() || !may_vanish)) {
            let explains = |write: &Operation| {
                write.is_write
                    && !write.is_refused
                    && write.version == read.version
                    && Some(write.began) < read.ended
                    && !self.is_replaced_by(write, read.began)
            };
            assert!(self.0.iter().any(explains), "no write of {name} explains {read:?}: {:#?}", self.0);
        }
    }

    fn is_replaced_by(&self, write: &Operation, time: Instant) -> bool {
        // A read that finds no value does not show which removal has taken effect.
        let reads = self.0.iter().filter(|read| write.version.is_some() && read.version == write.version);
        let Some(in_effect) = reads.filter_map(|read| read.ended).chain(write.ended).min() else {
            return false;
        };
        self.0.iter().any(|other| {
            other.version != write.version
                && in_effect <= other.began
                && other.ended.is_some_and(|ended| ended <= time)
        })
    }
}

/// Identifies a client's request to one of several registers.
pub(super) enum Access {
    Write { register: usize, index: usize },
    Read { register: usize, began: Instant },
}
