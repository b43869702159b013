//! Hides the secrets in a command line.

/// Hides the password of a URL or the value of an `Authorization` header, because reports end up in public logs.
pub(crate) fn redacted(argument: &str) -> String {
    const HEADER: &str = "authorization:";
    if let Some(at) = argument.to_ascii_lowercase().find(HEADER) {
        return format!("{} ***", &argument[..at + HEADER.len()]);
    }
    let url = || {
        let (scheme, rest) = argument.split_once("://")?;
        let (credentials, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
        // If the credentials contain no colon, they are a password or a token, so they are hidden entirely.
        let user = credentials.find(':').map_or("", |colon| &credentials[..=colon]);
        Some(format!("{scheme}://{user}***{}", &rest[credentials.len()..]))
    };
    url().unwrap_or_else(|| argument.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_redacted() {
        for (argument, expected) in [
            ("redis://me:p@ss@host/2", "redis://me:***@host/2"),
            ("--metric=http://token@host/metrics", "--metric=http://***@host/metrics"),
            ("-HAuthorization: Bearer token", "-HAuthorization: ***"),
            ("http://host:80/people/@ada", "http://host:80/people/@ada"),
        ] {
            assert_eq!(redacted(argument), expected);
        }
    }
}
