//! The format of an ACL file: a line `user NAME RULE…` for each user. Empty lines and lines that begin with `#` are skipped.

use crate::acl::selector::RuleContext;
use crate::acl::table::{USERS_MAX, UserTable};
use crate::acl::user::{InvalidRule, User, parse_name, words};
use std::collections::BTreeSet;

/// Parses a file. An error gives the number of the first invalid line, and never contains a password.
pub(crate) fn parse(text: &[u8], context: RuleContext) -> Result<Vec<User>, String> {
    let mut users = Vec::new();
    let mut names = BTreeSet::new();
    for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let user = match words(line).collect::<Vec<_>>()[..] {
            [] | [[b'#', ..], ..] => continue,
            // A no-break space looks like a separator, but would silently become part of a name, a password or a pattern.
            _ if String::from_utf8_lossy(line).contains(|c: char| c.is_whitespace() && !c.is_ascii()) => {
                Err("it contains a non-ASCII space; use ordinary spaces".to_owned())
            }
            [keyword, name, ref rules @ ..] if keyword.eq_ignore_ascii_case(b"user") => {
                parse_user(name, rules, context)
            }
            _ => Err("it should start with the keyword `user` and a name".to_owned()),
        };
        let user = user.map_err(|why| format!("line {number}: {why}"))?;
        if !names.insert(user.name.clone()) {
            return Err(format!("line {number}: Duplicate user '{}' found", user.name));
        }
        if names.len() > USERS_MAX {
            return Err(format!("line {number}: there may be at most {USERS_MAX} users"));
        }
        users.push(user);
    }
    Ok(users)
}

/// Parses the definition of a user. The error contains no password.
pub(crate) fn parse_user(name: &[u8], rules: &[&[u8]], context: RuleContext) -> Result<User, String> {
    let name = parse_name(name)?;
    let mut user = User::new(name, 0, context);
    user.apply_all(rules, context).map_err(|invalid| match invalid {
        InvalidRule::Unclosed { .. } => format!("user {name}: a selector has no closing parenthesis"),
        InvalidRule::Rejected { rule, .. } if rule == "#" => {
            format!("user {name}: a comment needs a line of its own")
        }
        InvalidRule::Rejected { rule, reason } if rule.starts_with(['+', '-', '~', '%', '&']) => {
            format!("user {name}: rule '{rule}': {reason}")
        }
        InvalidRule::Rejected { rule, .. } if rule.starts_with("db=") || rule == "resetdbs" => {
            format!("user {name}: a user cannot be restricted to some databases; use key patterns instead")
        }
        // Any other rule may be a password, so the error does not quote it.
        InvalidRule::Rejected { reason, .. } => format!("user {name}: {reason}"),
    })?;
    Ok(user)
}

/// Returns the contents of an ACL file that defines `users`. The format has no quoting, so it cannot represent every pattern. This function
/// fails if parsing a user's line would not give the same rules again.
pub fn write(users: &UserTable, context: RuleContext) -> Result<String, String> {
    let line_of = |user: &User| {
        let line = String::from_utf8(user.line()).ok()?;
        (parse(line.as_bytes(), context).ok()?.first()?.rules() == user.rules()).then(|| line + "\n")
    };
    let unwritable =
        |user: &User| format!("a pattern of user {} cannot be written to an ACL file", user.name);
    users.iter().map(|user| line_of(user).ok_or_else(|| unwritable(user))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: RuleContext = RuleContext { grants_all_channels: false, check_name: |_| Ok(()) };

    #[test]
    fn errors_name_the_line_and_no_password() {
        for (text, expected) in [
            ("# users\n\nann on >secret", "line 3: it should start"),
            ("user ann\nuser ann", "line 2: Duplicate user 'ann'"),
            ("user ann >my secret", "line 1: user ann: Syntax error"),
            ("user ann (>secret", "no closing parenthesis"),
            ("user ann ~* ~a", "rule '~a'"),
            ("user ann on # secret", "a line of its own"),
            ("user ann >secret\u{a0}-@admin", "non-ASCII space"),
        ] {
            let error = parse(text.as_bytes(), CONTEXT).expect_err(text);
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn only_users_that_can_be_read_back_are_written() {
        for (rule, expected) in
            [(&b"(%RW~* ~a &b +get)"[..], true), (b"(~a) +get)", false), (b"~\xff", false)]
        {
            let mut users = UserTable::default();
            users.insert(parse_user(b"ann", &[rule], CONTEXT).expect("the rule is valid").into());
            assert_eq!(write(&users, CONTEXT).is_ok(), expected, "{}", rule.escape_ascii());
        }
    }
}
