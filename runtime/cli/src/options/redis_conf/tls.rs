//! Gives the `tls-*` settings the meanings that they have in Redis: only a `tls-port` other than 0 turns TLS on, and clients then need
//! certificates by default.

use super::{Setting, value_of};

/// The settings whose values are paths.
pub(super) const PATHS: [&str; 6] = [
    "tls-ca-cert-dir",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-client-cert-file",
    "tls-client-key-file",
    "tls-key-file",
];

/// The TLS settings of Redis that are not paths and that have a matching option in `dht`.
const OTHERS: [&str; 4] = ["tls-auth-clients", "tls-auth-clients-user", "tls-port", "tls-protocols"];

/// Renames the certificate settings to the options for outgoing connections. This is for a node that accepts no TLS clients, but
/// uses TLS to connect to the Redis server that it follows with `replicaof`.
fn keep_for_dialling(settings: &mut [Setting]) {
    let has_client_certificate = value_of(settings, "tls-client-cert-file").is_some();
    for (name, _) in settings {
        let option = match (name.as_str(), has_client_certificate) {
            ("tls-ca-cert-file" | "tls-ca-cert-dir", _) => "tls-ca",
            ("tls-client-cert-file", true) | ("tls-cert-file", false) => "tls-client-cert",
            ("tls-client-key-file", true) | ("tls-key-file", false) => "tls-client-key",
            _ => continue,
        };
        *name = option.to_owned();
    }
}

/// Removes the TLS settings that would have no effect in Redis, and returns their names. If the file uses dht's own option `tls-cert`,
/// Redis's rules are not applied, and the file's settings mean the same as the options on dht's command line.
///
/// # Errors
/// Returns a message if TLS is on, and a setting is missing or unsupported.
pub(super) fn apply(settings: &mut Vec<Setting>, is_redis_conf: bool) -> Result<Vec<String>, String> {
    let is_about_tls = |name: &str| PATHS.contains(&name) || OTHERS.contains(&name);
    settings.retain(|(name, value)| !(is_about_tls(name) && value.is_empty()));
    let has = |name: &str| value_of(settings, name).is_some_and(|value| !value.is_empty());
    let is_port_zero = value_of(settings, "tls-port").is_some_and(|port| port.parse() == Ok(0_u16));
    if has("tls-cert") || !(is_redis_conf || is_port_zero || has("tls-cert-file")) {
        return Ok(Vec::new());
    }
    if is_port_zero || !has("tls-port") {
        if value_of(settings, "tls-replication").is_some_and(|value| value.eq_ignore_ascii_case("yes")) {
            keep_for_dialling(settings);
        }
        return Ok(settings.extract_if(.., |(name, _)| is_about_tls(name)).map(|(name, _)| name).collect());
    }
    if let Some(name) = ["tls-key-file-pass", "tls-client-key-file-pass"].into_iter().find(|name| has(name)) {
        return Err(format!(
            "{name}: encrypted keys are not supported; decrypt the key with `openssl pkey -in KEY -out NEW`, and remove this setting"
        ));
    }
    if has("tls-ca-cert-file") && has("tls-ca-cert-dir") {
        return Err(
            "tls-ca-cert-dir cannot be combined with tls-ca-cert-file: put all authorities in one of them"
                .to_owned(),
        );
    }
    let has_authority = ["tls-ca-cert-file", "tls-ca-cert-dir", "tls-client-ca"].into_iter().any(has);
    if !has_authority && !has("tls-auth-clients") {
        return Err("tls-port: as in Redis, TLS clients need certificates by default; add tls-ca-cert-file, or set tls-auth-clients to no".to_owned());
    }
    Ok(Vec::new())
}
