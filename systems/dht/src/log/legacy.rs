//! Reads log formats 1 and 2, in which each core wrote a log of its own and all values were strings.

pub(crate) mod record;
pub(super) mod recovery;
#[cfg(test)]
mod writer;
