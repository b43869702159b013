//! The members of a replicated cluster, as the log stores them and as a node reports them.

pub(crate) mod discovery;
pub(crate) mod member_list;
mod status;
pub(crate) mod view;
