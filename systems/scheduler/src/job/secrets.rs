//! How a job refers to secrets and to its webhook.

use crate::cipher;
use web::client::ClientRequest;
use wire::cluster_auth::Key;

/// The maximum length of a secret's name in bytes.
const NAME_BYTES_MAX: usize = 100;

/// The maximum length of a webhook's URL in bytes.
const URL_BYTES_MAX: usize = 2048;

/// The prefix that marks a `notify` value as an encrypted URL.
pub(crate) const SEALED: &str = "sealed:";

/// The prefix of a `notify` value with mail addresses.
pub(crate) const MAILTO: &str = "mailto:";

/// The maximum length of a list of mail addresses in bytes. The list must fit into one line of a header.
const ADDRESSES_BYTES_MAX: usize = 900;

/// The meaning of the field `notify`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Webhook<'a> {
    /// No notification is sent, not even to the cluster's default webhook.
    None,
    /// A URL as it was submitted. The receiving node encrypts it before it proposes the job.
    Url(&'a str),
    Sealed(&'a str),
    /// The name of the secret that contains the URL.
    Secret(&'a str),
    /// Mail addresses, separated by commas.
    Mail(&'a str),
}

impl<'a> Webhook<'a> {
    pub(crate) fn of(text: &'a str) -> Self {
        match text.strip_prefix(SEALED) {
            _ if text == "none" => Self::None,
            _ if text.starts_with(MAILTO) => Self::Mail(&text[MAILTO.len()..]),
            _ if text.contains("://") => Self::Url(text),
            Some(sealed) => Self::Sealed(sealed),
            None => Self::Secret(text),
        }
    }

    /// Validates the field. The error does not quote the value, which may be a mistyped URL that must stay secret.
    pub(crate) fn check(self) -> Result<(), String> {
        match self {
            Self::Url(url) => check_url(url),
            Self::Mail(addresses) => check_addresses(addresses),
            Self::None => Ok(()),
            Self::Sealed(sealed) if sealed.len() <= 2 * URL_BYTES_MAX => Ok(()),
            Self::Secret(name) if check_name(name).is_ok() => Ok(()),
            Self::Sealed(_) | Self::Secret(_) => {
                Err("notify must be an http:// or https:// URL, mailto:ADDRESS, the name of a secret, or \"none\"".into())
            }
        }
    }
}

/// Validates the value of a `notify` field, and encrypts it if it is a URL.
pub(crate) fn seal_webhook(key: Option<&Key>, notify: &mut String) -> Result<(), String> {
    Webhook::of(notify).check()?;
    if let Webhook::Url(url) = Webhook::of(notify) {
        *notify = [SEALED, &cipher::seal(key, SEALED, url)?].concat();
    }
    Ok(())
}

/// Refuses addresses that would add a header, or that `sendmail` would take for a file or a command.
pub(crate) fn check_addresses(addresses: &str) -> Result<(), String> {
    let is_valid = (1..=ADDRESSES_BYTES_MAX).contains(&addresses.len())
        && !addresses.contains(|each: char| each.is_control() || matches!(each, '|' | '/' | ':'));
    is_valid.then_some(()).ok_or_else(|| "mail addresses must be a list such as ann@example.org,root".into())
}

pub(crate) fn check_url(url: &str) -> Result<(), String> {
    let request = ClientRequest::post(url);
    request.to_bytes().map_err(|error| format!("invalid webhook: {}", error.kind()))?;
    if request.address().is_none() || url.len() > URL_BYTES_MAX {
        return Err(format!("a webhook must be an http:// or https:// URL of at most {URL_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Validates the name of a secret. The error does not quote the name, because a quote would reveal the value if a user wrote `NAME=VALUE`
/// by mistake.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|each| each.is_ascii_alphanumeric() || each == '_');
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "a secret is named like an environment variable, such as DB_PASSWORD: up to {NAME_BYTES_MAX} letters, digits \
             and underscores, not beginning with a digit"
        )
    })
}
