//! The parts of a route within an application: its conditions, its templates and its access rules.
//!
//! Each part is validated when it is parsed. The module `selection` chooses a request's route, and `proxy::steps` applies it.

mod access;
mod matcher;
pub mod passwords;
mod template;

pub(crate) use access::Guards;
pub use access::{Access, AccessRule, ForwardAuth};
pub(crate) use matcher::Comparison;
pub use matcher::{HeaderCondition, Matcher, PathCondition, Pattern};
pub use template::Template;

/// Splits a normalized path after the first segment that ends in `.php`, into the script and its `PATH_INFO`.
pub(crate) fn split_script(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_end = |end: &usize| {
        path.get(*end).is_none_or(|byte| *byte == b'/') && path[end - 4..*end].eq_ignore_ascii_case(b".php")
    };
    (4..=path.len()).find(is_end).map(|end| path.split_at(end))
}
