//! A user: its passwords and selectors (sets of allowed commands, keys and channels), and the rules of ACL SETUSER that change them.

use crate::acl::selector::{RuleContext, RuleResult, Selector, has_separator};
use crate::protocol::errors::shown;
use core::fmt;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use wire::auth::is_same;

/// The user of a client that gives no user name.
pub const DEFAULT: &str = "default";

/// The maximum length of a user name, and of a password in the configuration, in bytes.
pub const WORD_MAX: usize = 1024;
/// A user may have at most this many passwords, selectors, patterns and command rules in total. The limit bounds the cost of a permission
/// check.
const RULES_MAX: usize = 4096;
/// The maximum length of a rule, or of a selector in parentheses, in bytes.
const RULE_BYTES_MAX: usize = 64 * 1024;
const TOO_LARGE: &str = "A user may have at most 4096 rules of at most 64 KiB each";

const INVALID_HASH: &str =
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";

/// The SHA-256 hash of a password. The default value stands for a client that has given no password.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct PasswordHash(pub [u8; 32]);

impl PasswordHash {
    pub fn of(password: &[u8]) -> Self {
        Self(Sha256::digest(password).into())
    }

    pub fn parse(text: &[u8]) -> RuleResult<Self> {
        let bytes = HEXLOWER.decode(text).map_err(|_| INVALID_HASH)?;
        bytes.try_into().map(Self).map_err(|_| INVALID_HASH)
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// A rule that could not be applied.
#[derive(Debug)]
pub(crate) enum InvalidRule {
    Unclosed { start: String },
    Rejected { rule: String, reason: &'static str },
}

impl fmt::Display for InvalidRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unclosed { start } => {
                write!(f, "Unmatched parenthesis in acl selector starting at '{start}'.")
            }
            Self::Rejected { rule, reason } => write!(f, "Error in ACL SETUSER modifier '{rule}': {reason}"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct User {
    pub name: Box<str>,
    /// Distinguishes this user from a deleted one of the same name. It is 0 for a user that is defined in the configuration.
    pub id: u64,
    pub is_enabled: bool,
    /// The flag `nopass`.
    pub accepts_any_password: bool,
    /// This flag is reported but has no effect, because RESTORE always checks its whole payload.
    skips_sanitizing: bool,
    pub(crate) passwords: Vec<PasswordHash>,
    pub(crate) root: Selector,
    /// The additional selectors, which ACL rules write in parentheses.
    pub(crate) alternatives: Vec<Selector>,
}

pub(crate) fn parse_name(name: &[u8]) -> RuleResult<&str> {
    if has_separator(name) {
        return Err("Usernames can't contain spaces or null characters");
    }
    let name = str::from_utf8(name).ok().filter(|name| (1..=WORD_MAX).contains(&name.len()));
    name.ok_or("Usernames must be 1 to 1024 bytes of UTF-8")
}

impl User {
    /// Returns a user that is disabled and may run no command.
    pub(crate) fn new(name: &str, id: u64, context: RuleContext) -> Self {
        Self { name: name.into(), id, root: Selector::new(context), ..Self::default() }
    }

    /// Returns an enabled user with full access, which has no password yet.
    pub(crate) fn unrestricted(name: &str) -> Self {
        Self { name: name.into(), is_enabled: true, root: Selector::unrestricted(), ..Self::default() }
    }

    /// Returns a placeholder without permissions, for the sessions that are still open after this user has been deleted.
    pub fn revoked(&self) -> Self {
        Self { name: self.name.clone(), id: self.id, ..Self::default() }
    }

    pub fn is_restricted(&self) -> bool {
        !self.root.is_unrestricted()
    }

    pub fn selectors(&self) -> impl Iterator<Item = &Selector> {
        [&self.root].into_iter().chain(&self.alternatives)
    }

    /// Whether a client may log in with this password. Hashes are compared in constant time.
    pub fn accepts(&self, given: PasswordHash) -> bool {
        let is_known = self.passwords.iter().fold(false, |found, known| found | is_same(&known.0, &given.0));
        self.is_enabled && (self.accepts_any_password || (is_known && given != PasswordHash::default()))
    }

    /// Applies rules in order. A selector in parentheses may span several words. After an error, the user may be partly changed, so the
    /// caller must discard it.
    pub(crate) fn apply_all(&mut self, mut words: &[&[u8]], context: RuleContext) -> Result<(), InvalidRule> {
        let mut rules = Vec::new();
        while let Some(first) = words.first() {
            let last = words.iter().position(|word| !first.starts_with(b"(") || word.ends_with(b")"));
            let last = last.ok_or_else(|| InvalidRule::Unclosed { start: shown(first) })?;
            rules.push(words[..=last].join(&b' '));
            words = &words[last + 1..];
        }
        rules.iter().try_for_each(|rule| {
            let applied =
                if rule.len() > RULE_BYTES_MAX { Err(TOO_LARGE) } else { self.apply(rule, context) };
            let count = self.passwords.len() + self.selectors().map(Selector::rule_count).sum::<usize>();
            applied
                .and(if count > RULES_MAX { Err(TOO_LARGE) } else { Ok(()) })
                .map_err(|reason| InvalidRule::Rejected { rule: shown(rule), reason })
        })
    }

    /// Applies one rule, without checking the limits on the size of a user.
    pub(crate) fn apply(&mut self, rule: &[u8], context: RuleContext) -> RuleResult {
        match &rule.to_ascii_lowercase()[..] {
            b"" => {}
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.skips_sanitizing = false,
            b"skip-sanitize-payload" => self.skips_sanitizing = true,
            b"nopass" => (self.accepts_any_password, self.passwords) = (true, Vec::new()),
            b"resetpass" => (self.accepts_any_password, self.passwords) = (false, Vec::new()),
            b"clearselectors" => self.alternatives.clear(),
            b"reset" => *self = Self::new(&self.name, self.id, context),
            [b'>', ..] => self.add_password(PasswordHash::of(&rule[1..])),
            [b'#', ..] => self.add_password(PasswordHash::parse(&rule[1..])?),
            [b'<', ..] => self.remove_password(PasswordHash::of(&rule[1..]))?,
            [b'!', ..] => self.remove_password(PasswordHash::parse(&rule[1..])?)?,
            [b'(', .., b')'] => {
                let mut selector = Selector::new(context);
                words(&rule[1..rule.len() - 1]).try_for_each(|rule| selector.apply(rule, context))?;
                self.alternatives.push(selector);
            }
            _ => self.root.apply(rule, context)?,
        }
        Ok(())
    }

    pub(crate) fn add_password(&mut self, hash: PasswordHash) {
        self.accepts_any_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: PasswordHash) -> RuleResult {
        let index = self.passwords.iter().position(|known| *known == hash);
        self.passwords
            .remove(index.ok_or("The password you are trying to remove from the user does not exist")?);
        Ok(())
    }

    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_enabled { "on" } else { "off" }];
        flags.extend(self.accepts_any_password.then_some("nopass"));
        flags.push(if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" });
        flags
    }

    /// Returns the rules that recreate this user. Each alternative selector is one rule.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules: Vec<Vec<u8>> = self.flags().into_iter().map(Vec::from).collect();
        rules.extend(self.passwords.iter().map(|hash| format!("#{}", HEXLOWER.encode(&hash.0)).into_bytes()));
        rules.extend(self.root.rules());
        rules.extend(
            self.alternatives.iter().map(|selector| [b"(", &selector.rules().join(&b' ')[..], b")"].concat()),
        );
        rules
    }

    /// Returns the user's line in ACL LIST and in an ACL file.
    pub(crate) fn line(&self) -> Vec<u8> {
        [b"user", self.name.as_bytes(), &self.rules().join(&b' ')].join(&b' ')
    }
}

pub(super) fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty())
}
