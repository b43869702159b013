//! The members of a replicated cluster, as the log stores them and as a node reports them.

pub(crate) mod discovery;
pub(crate) mod roster;
mod status;
pub(crate) mod view;
