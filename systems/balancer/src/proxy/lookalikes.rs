//! Removes the request headers that an application could mistake for others.
//!
//! CGI, WSGI and Rack give `X_Remote_User` and `X-Remote-User` the same variable. A name with an underscore is therefore dropped if it could
//! pass for a header that the balancer sets or removes, or for another header of the request. Other names, such as `api_key`, are kept.
//! The code that sets or removes a particular header also removes its other spellings (`HeadEditor::remove`, `is_of_proxy`).

use crate::config::{Config, TrafficConfig};
use crate::rules::{HeadEditor, RESERVED_HEADERS, is_same_name};
use wire::http::{Fields, tokens};

/// Whether `name`, a header of `fields`, could pass for a hop-by-hop header, for the visitor's address, or for another one of `fields`.
pub(super) fn is_lookalike(name: &[u8], fields: &Fields<'_>, traffic: &TrafficConfig) -> bool {
    if !name.contains(&b'_') {
        return false;
    }
    let mut others = fields.iter().map(|field| field.name()).chain(fields.all("connection").flat_map(tokens));
    RESERVED_HEADERS
        .into_iter()
        .chain(traffic.client_ip_from.other_header())
        .any(|reserved| is_other_spelling(name, reserved.as_bytes()))
        || others.any(|other| is_other_spelling(name, other))
}

fn is_other_spelling(name: &[u8], other: &[u8]) -> bool {
    name.len() == other.len() && is_same_name(name, other) && !name.eq_ignore_ascii_case(other)
}

/// Removes the lookalikes from `head`, which was written from `fields`, before the header rules apply to it.
#[cold]
pub(super) fn remove(head: &mut Vec<u8>, fields: &Fields<'_>, config: &Config) {
    let is_dropped = |name: &[u8]| {
        name.contains(&b'_')
            && (is_lookalike(name, fields, &config.traffic)
                || config
                    .rules
                    .all_request_headers()
                    .iter()
                    .any(|rule| is_other_spelling(name, rule.name().as_bytes())))
    };
    let dropped: Vec<_> = fields.iter().map(|field| field.name()).filter(|name| is_dropped(name)).collect();
    if !dropped.is_empty() {
        let has_name =
            |line: &[u8], name: &[u8]| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(b":"));
        HeadEditor::new(head).remove_lines(|line| dropped.iter().any(|name| has_name(line, name)));
    }
}
