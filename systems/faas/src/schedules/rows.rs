//! The form in which a store holds, selects and replaces schedules.

/// The total size of the stored schedules above which clients cannot add to them. It is enough for about 100,000 schedules.
pub(crate) const BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum number of rows that one request reads.
pub(crate) const PAGE_MAX: usize = 100;

/// A stored schedule. Each write gives it a revision that is higher than all earlier ones.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub name: String,
    pub revision: u64,
    pub text: String,
}

/// The rows of an application that a command needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selection<'a> {
    One(&'a str),
    /// The first `PAGE_MAX` rows after this revision, in the order of their revisions.
    After(u64),
}

/// Replaces the command's row, unless another request has changed it since it was read.
#[derive(Debug)]
pub(crate) struct Write {
    /// The revision that was read, or 0 if the row did not exist.
    pub revision: u64,
    /// An empty text deletes the row.
    pub text: String,
    /// Whether the store must refuse the write at `BYTES_MAX`. Workers are never refused, so a full store stops no schedule.
    pub is_limited: bool,
}
