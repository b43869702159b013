//! Checks the parameters of API requests. An unknown parameter is rejected, and the error message includes its name. Ignoring the parameter
//! would be wrong, because the client expects it to have an effect.

use super::Endpoint;
use serde_json::{Map, Value};
use web::{Query, Request};

/// The parameter that scripts add to bypass caches.
const CACHE_BUSTER: &str = "_";

/// The maximum length of an Idempotency-Key, in bytes.
const KEY_MAX: usize = 256;

pub(super) fn idempotency_key(request: &Request<'_, Endpoint>) -> Result<Option<String>, String> {
    match request.head.fields.get("idempotency-key").map(core::str::from_utf8) {
        None => Ok(None),
        Some(Ok(key)) if !key.is_empty() && key.len() <= KEY_MAX => Ok(Some(key.to_owned())),
        Some(_) => Err(format!("an Idempotency-Key must have 1 to {KEY_MAX} bytes")),
    }
}

/// Returns an error message if the query or body has a parameter that the endpoint does not accept.
pub(super) fn refusal(to: Endpoint, query: Query<'_>, body: &[u8]) -> Option<String> {
    let (known, instead): (&[&str], &str) = match to {
        Endpoint::Topic(route) => (route.query, ""),
        Endpoint::Output => (&["stdout", "stderr", "stream", "attempt", "whole"], ""),
        Endpoint::Submit => (&[], ": put the options of a job in its JSON body"),
        Endpoint::Cancel | Endpoint::Retry => (&[], ": a job keeps the options it was submitted with"),
        Endpoint::Job | Endpoint::Transfer(_) | Endpoint::Result | Endpoint::Nodes => (&[], ""),
        Endpoint::Page
        | Endpoint::JobPage
        | Endpoint::Log
        | Endpoint::Stop
        | Endpoint::Updates
        | Endpoint::Metrics
        | Endpoint::Health
        | Endpoint::Unknown => return None,
    };
    let mut names = query.pairs().map(|(name, _)| name.into_owned());
    let unknown =
        names.find(|name| !name.is_empty() && name != CACHE_BUSTER && !known.contains(&name.as_str()));
    let field = || serde_json::from_slice::<Map<String, Value>>(body).ok()?.keys().next().cloned();
    let name = unknown.or_else(|| matches!(to, Endpoint::Cancel | Endpoint::Retry).then(field)?)?;
    let takes = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Some(format!("there is no parameter {name:?}; this request takes {takes}{instead}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_parameter_is_rejected_by_name() {
        #[track_caller]
        fn check(to: Endpoint, query: &str, body: &str, expected: Option<&str>) {
            let found = refusal(to, Query::new(query), body.as_bytes());
            assert_eq!(found.as_deref().and_then(|why| why.split('"').nth(1)), expected, "{found:?}");
        }
        let list = Endpoint::Topic(&crate::api::listing::ROUTES[0]);
        check(list, "limit=1&status=failed", "", Some("status"));
        check(list, "limit=1&state=failed&_=17&", "", None);
        check(Endpoint::Result, "wait", "", Some("wait"));
        check(Endpoint::Submit, "retries=3", r#"{"program":""}"#, Some("retries"));
        check(Endpoint::Submit, "", r#"{"program":""}"#, None);
        check(Endpoint::Retry, "", r#"{"memory_mb":512}"#, Some("memory_mb"));
        check(Endpoint::Retry, "", "{}", None);
        check(Endpoint::Page, "from=mail", "", None);
    }
}
