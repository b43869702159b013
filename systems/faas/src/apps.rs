//! The application mode, in which a task is the name of a function that the worker has imported, and runs without a sandbox.
//!
//! An application's function is stored like any other, with its name in place of its code. Two rules keep the modes apart:
//!
//! - **Routing.** The function's queue is a [`label`] that names the application and the function, and a worker has one such label for each
//!   of its functions. During a deployment, a task therefore waits for a worker that knows it. These labels contain spaces, so neither
//!   `--label` nor the `queue` of an ordinary function can equal them. A worker with such labels takes no other tasks.
//! - **Access.** A function's ID shows its [`FunctionKind`], so a call is checked without asking the store. Only the routes under `/app`
//!   accept the functions of applications. They need a token, and the relay of sandboxed tasks does not serve them (see `task_routes`).
//!   The inputs of an application's task must belong to applications too, because the result of a sandboxed task must not be unpickled
//!   outside a sandbox.

use crate::message::WorkerKind;
use crate::uuid::Uuid;

/// `is_app` in `shared_store/lua/claims.lua` uses the same prefix.
const LABEL_PREFIX: &str = "app ";

/// The version field of a UUID, and its value in the IDs of applications' functions. RFC 9562 reserves version 8 for custom uses.
const VERSION_MASK: u128 = 0xf << 76;
const APP_VERSION: u128 = 8 << 76;

pub(crate) const NEEDS_TOKENS: &str = "the tasks of an application have the rights of its workers, so the service must be started with --auth-file";

pub(crate) const FOREIGN_INPUT: &str =
    "each input of an application's task must be a stored task of an application";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FunctionKind {
    /// The function is a pickle, and runs in a sandbox.
    Pickled,
    /// The function belongs to an application.
    App,
}

impl FunctionKind {
    pub(crate) fn of(function: Uuid) -> Self {
        if function.0 & VERSION_MASK == APP_VERSION { Self::App } else { Self::Pickled }
    }

    /// Turns a random version 4 UUID into the ID of a function of this kind.
    pub(crate) fn id(self, random: Uuid) -> Uuid {
        match self {
            Self::Pickled => random,
            Self::App => Uuid(random.0 & !VERSION_MASK | APP_VERSION),
        }
    }
}

/// Returns the label of the workers that can run an application's function from `queue`, which must be a [word](is_word).
pub(crate) fn label(app: &str, function: &str, queue: Option<&str>) -> Box<str> {
    let queue = queue.map(|queue| format!(" {queue}")).unwrap_or_default();
    format!("{LABEL_PREFIX}{} {}{queue}", encode_name(app), encode_name(function)).into()
}

/// Whether `text` has no comma, space or control character.
pub(crate) fn is_word(text: &str) -> bool {
    !text.contains(|c: char| c == ',' || c.is_whitespace() || c.is_control())
}

/// Encodes a name for a label. A word stays as it is, because stored functions have such labels. Any other name
/// becomes a JSON string after an extra space, so that it cannot be mistaken for a word that begins with a quote.
fn encode_name(name: &str) -> String {
    if is_word(name) { name.to_owned() } else { format!(" {}", serde_json::Value::from(name)) }
}

/// Splits an encoded name from the rest of a label. A JSON string keeps its quotes.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let Some(quoted) = text.strip_prefix(' ') else { return text.split_once(' ').or(Some((text, ""))) };
    let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
    strings.next()?.ok()?;
    let (name, rest) = quoted.split_at(strings.byte_offset());
    Some((name, rest.strip_prefix(' ').unwrap_or(rest)))
}

/// Returns the encoded name of the application in a label, or `None` if the label does not belong to an application.
pub(crate) fn app_of(label: &str) -> Option<&str> {
    split_name(label.strip_prefix(LABEL_PREFIX)?).map(|(app, _)| app)
}

/// Whether workers of this kind serve an application.
pub(crate) fn is_app(kind: &WorkerKind) -> bool {
    kind.labels.first().is_some_and(|label| label.starts_with(LABEL_PREFIX))
}

/// Explains that no worker has `label`. Returns `None` if the label does not belong to an application.
pub(crate) fn explain_missing(label: &str) -> Option<String> {
    let (app, rest) = split_name(label.strip_prefix(LABEL_PREFIX)?)?;
    let (function, queue) = split_name(rest)?;
    let option = if queue.is_empty() { String::new() } else { format!(" --label {queue}") };
    Some(format!(
        "no connected worker of the application {app} takes {function}: start `faas worker --app MODULE{option}` with code that \
         imports this task"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_words_keep_their_stored_form() {
        assert_eq!(&*label("shop", "a/b:\"ü%20", Some("mail")), "app shop a/b:\"ü%20 mail");
    }

    #[test]
    fn a_name_with_a_space_differs_from_a_name_and_a_queue() {
        let spaced = label("shop", "send mail", None);
        assert_ne!(spaced, label("shop", "send", Some("mail")));
        assert_ne!(spaced, label("shop", "\"send", Some("mail\"")));
        assert_ne!(spaced, label("shop send", "mail", None));
    }

    #[test]
    fn explanation_quotes_names_that_are_not_words() {
        let reason = explain_missing(&label("my shop", "a\" b\n", Some("mail"))).expect("the label is valid");
        assert!(reason.contains(r#"application "my shop" takes "a\" b\n": start"#), "{reason}");
        assert!(reason.contains("--app MODULE --label mail`"), "{reason}");
    }
}
