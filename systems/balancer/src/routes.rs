//! The parts of a route within an application: its conditions, its templates and its access rules.
//!
//! Each part is validated when it is parsed. The module `selection` chooses a request's route, and `proxy::steps` applies it.

mod access;
mod earlier;
mod matcher;
mod mistakes;
pub(crate) mod passwords;
mod template;

pub(crate) use access::Guard;
pub use access::{Access, AccessRule, ForwardAuth};
pub use earlier::EarlierRoutes;
pub(crate) use matcher::Comparison;
pub use matcher::{HeaderCondition, Matcher, PathCondition, Pattern};
pub use template::Template;

/// The header in which the replicas get the name of a user whose password is right.
pub(crate) const USER_HEADER: &str = "X-Forwarded-User";

pub(crate) fn is_script(path: &[u8]) -> bool {
    path.last_chunk::<4>().is_some_and(|end| end.eq_ignore_ascii_case(b".php"))
}

/// Splits a normalized path after the first segment that ends in `.php`, into the script and its `PATH_INFO`.
pub(crate) fn split_script(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_end = |end: &usize| path.get(*end).is_none_or(|byte| *byte == b'/') && is_script(&path[..*end]);
    (4..=path.len()).find(is_end).map(|end| path.split_at(end))
}
