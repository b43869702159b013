//! The `user` lines of a redis.conf, which `CONFIG REWRITE` always writes.
//!
//! Every user of `dht` has full access. A line is therefore accepted if it disables the user or grants all commands on
//! all keys, and refused if it has any restriction.

use super::{Setting, value_of};

const DEFAULT: &str = "default";

/// The users defined by the `user` lines that have been read so far.
#[derive(Default)]
pub(super) struct Acl {
    /// The value of the hidden option `--acl-users`: lines of `NAME >PASSWORD`, `NAME #HASH` or `default nopass`.
    lines: Vec<String>,
    names: Vec<String>,
}

/// The result of one line's rules.
#[derive(Default)]
struct User<'a> {
    is_enabled: bool,
    has_all_keys: bool,
    has_all_commands: bool,
    /// Rules that restrict access, or that are not understood.
    has_other_rules: bool,
    /// `>PASSWORD` and `#HASH`, or only `nopass`.
    passwords: Vec<&'a str>,
}

impl Acl {
    pub(super) fn add(&mut self, name: &str, rules: &[String]) -> Result<(), String> {
        if name.is_empty()
            || name.contains(char::is_whitespace)
            || self.names.iter().any(|known| known == name)
        {
            return Err(format!("the user name {name:?} is invalid or declared twice"));
        }
        self.names.push(name.to_owned());
        let user = User::from_rules(rules).map_err(|why| format!("user {name}: {why}"))?;
        if !user.is_enabled || user.passwords.is_empty() {
            return Ok(());
        }
        if !user.has_all_keys || !user.has_all_commands || user.has_other_rules {
            return Err(format!(
                "user {name} has restricted access, but every user of dht can run all commands on all keys; \
                 grant `~* +@all` or remove the user"
            ));
        }
        if name != DEFAULT && user.passwords == ["nopass"] {
            return Err(format!("user {name}: only the default user can have `nopass`; set a password"));
        }
        self.lines.extend(user.passwords.iter().map(|password| format!("{name} {password}")));
        Ok(())
    }

    /// Adds the users to the settings. As in Redis, a line for the default user replaces `requirepass`.
    pub(super) fn apply(mut self, settings: &mut Vec<Setting>) -> Result<(), String> {
        let anonymous = format!("{DEFAULT} nopass");
        let has_password = value_of(settings, "requirepass").is_some_and(|password| !password.is_empty());
        if self.names.iter().any(|name| name == DEFAULT) {
            if has_password && self.lines.contains(&anonymous) {
                return Err(
                    "`user default` with `nopass` would turn off requirepass; remove one of them".into()
                );
            }
            if self.lines.is_empty() {
                return Err("no client could authenticate: no user is enabled and has a password".into());
            }
            settings.retain(|(name, _)| name != "requirepass");
        } else if !has_password && !self.lines.is_empty() {
            self.lines.push(anonymous.clone());
        }
        if !self.lines.is_empty() && self.lines != [anonymous] {
            settings.push(("acl-users".to_owned(), self.lines.join("\n")));
        }
        Ok(())
    }
}

impl<'a> User<'a> {
    fn from_rules(rules: &'a [String]) -> Result<Self, &'static str> {
        let mut user = Self::default();
        for rule in rules {
            match &*rule.to_ascii_lowercase() {
                "on" => user.is_enabled = true,
                "off" => user.is_enabled = false,
                "~*" | "%rw~*" | "allkeys" => user.has_all_keys = true,
                "resetkeys" => user.has_all_keys = false,
                "+@all" | "allcommands" => user.has_all_commands = true,
                "-@all" | "nocommands" => user.has_all_commands = false,
                "nopass" => user.passwords = vec!["nopass"],
                "resetpass" => user.passwords.clear(),
                "reset" => user = Self::default(),
                // These rules have no effect, because dht has no channels and always checks the whole payload of RESTORE.
                "allchannels" | "resetchannels" | "sanitize-payload" | "skip-sanitize-payload" | "alldbs" => {
                }
                _ if rule.starts_with('&') => {}
                _ if rule.starts_with('#') && !is_sha256(&rule[1..]) => {
                    return Err("a password hash must have 64 hexadecimal digits");
                }
                _ if rule.contains(['\n', '\r']) => return Err("a rule contains a line break"),
                _ if rule.starts_with(['>', '#']) => {
                    user.passwords.retain(|password| *password != "nopass");
                    user.passwords.push(rule);
                }
                _ => user.has_other_rules = true,
            }
        }
        Ok(user)
    }
}

fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
