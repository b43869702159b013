//! A selector: a set of commands, keys and channels. A request is allowed if a single one of the user's selectors allows the whole request.

use crate::protocol::glob_pattern;
use std::sync::OnceLock;

/// The result of applying a rule. The errors have the wording of Redis.
pub(crate) type RuleResult<T = ()> = Result<T, &'static str>;

pub(crate) const SYNTAX: &str = "Syntax error";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any \
    effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have \
    any effect. Try 'resetchannels' to start with an empty list of channels";

/// The settings on which the meaning of a rule depends.
#[derive(Clone, Copy, Debug)]
pub struct RuleContext {
    /// Whether a new selector may use all channels (`acl-pubsub-default`).
    pub(crate) grants_all_channels: bool,
    /// Returns an error if the name in a rule is not a known command or category.
    pub(crate) check_name: fn(&CommandRule) -> RuleResult,
}

impl Default for RuleContext {
    /// Returns a context that grants no channels, and accepts any name of a command or category.
    fn default() -> Self {
        Self { grants_all_channels: false, check_name: |_| Ok(()) }
    }
}

/// A rule such as `+get`, `-@admin`, `+config|get` or `+select|0`.
#[derive(Clone, Debug)]
pub(crate) struct CommandRule {
    pub(crate) is_grant: bool,
    /// The rule without its sign, in lower case.
    pub(crate) name: Box<[u8]>,
}

/// The access that a key pattern grants, or that a request needs. Commands such as EXISTS need neither read nor write access, so any
/// matching pattern allows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyAccess {
    pub(crate) reads: bool,
    pub(crate) writes: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Selector {
    /// Whether a command that no rule matches is allowed.
    pub(crate) allows_other_commands: bool,
    /// If several rules match a command, the last of them decides whether the command is allowed.
    pub(crate) command_rules: Vec<CommandRule>,
    /// Caches whether the rules allow each command, indexed by command ID. The first permission check fills the cache.
    pub(crate) allowed_commands: OnceLock<Box<[bool]>>,
    pub(crate) has_all_keys: bool,
    keys: Vec<(Box<[u8]>, KeyAccess)>,
    has_all_channels: bool,
    channels: Vec<Box<[u8]>>,
}

/// Whether a word contains whitespace or a NUL byte. Such a word cannot be written to an ACL file, because the format has no quoting.
pub(super) fn has_separator(word: &[u8]) -> bool {
    word.iter().any(|byte| matches!(byte, 0 | b' ' | b'\t'..=b'\r'))
}

impl Selector {
    pub(super) fn new(context: RuleContext) -> Self {
        Self { has_all_channels: context.grants_all_channels, ..Self::default() }
    }

    pub(super) fn unrestricted() -> Self {
        Self { allows_other_commands: true, has_all_keys: true, has_all_channels: true, ..Self::default() }
    }

    pub(super) fn is_unrestricted(&self) -> bool {
        self.allows_other_commands
            && self.command_rules.is_empty()
            && self.has_all_keys
            && self.has_all_channels
    }

    pub(super) fn rule_count(&self) -> usize {
        1 + self.command_rules.len() + self.keys.len() + self.channels.len()
    }

    pub(super) fn apply(&mut self, rule: &[u8], context: RuleContext) -> RuleResult {
        self.allowed_commands.take();
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => (self.has_all_keys, self.keys) = (true, Vec::new()),
            b"resetkeys" => (self.has_all_keys, self.keys) = (false, Vec::new()),
            b"allchannels" | b"&*" => (self.has_all_channels, self.channels) = (true, Vec::new()),
            b"resetchannels" => (self.has_all_channels, self.channels) = (false, Vec::new()),
            b"allcommands" | b"+@all" => {
                (self.allows_other_commands, self.command_rules) = (true, Vec::new())
            }
            b"nocommands" | b"-@all" => {
                (self.allows_other_commands, self.command_rules) = (false, Vec::new())
            }
            // Valkey writes this rule for users that may use all databases. In dht, every user may do so.
            b"alldbs" => {}
            [b'~' | b'%', ..] if self.has_all_keys => return Err(AFTER_ALL_KEYS),
            [b'&', ..] if self.has_all_channels => return Err(AFTER_ALL_CHANNELS),
            _ if has_separator(rule) => return Err(SYNTAX),
            [b'~' | b'%', ..] => self.add_key_pattern(rule)?,
            [b'&', ..] if self.allows_channel_pattern(&rule[1..]) => {}
            [b'&', ..] => self.channels.push(rule[1..].into()),
            [sign @ (b'+' | b'-'), name @ ..] => {
                let new = CommandRule { is_grant: *sign == b'+', name: name.into() };
                (context.check_name)(&new)?;
                // The new rule overrides the earlier ones for the same name and for its subcommands.
                self.command_rules
                    .retain(|old| !matches!(old.name.strip_prefix(name), Some([] | [b'|', ..])));
                self.command_rules.push(new);
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    fn add_key_pattern(&mut self, rule: &[u8]) -> RuleResult {
        let tilde = rule.iter().position(|byte| *byte == b'~').ok_or(SYNTAX)?;
        let letters = if tilde == 0 { b"RW".to_vec() } else { rule[1..tilde].to_ascii_uppercase() };
        if letters.is_empty() || letters.iter().any(|letter| !b"RW".contains(letter)) {
            return Err(SYNTAX);
        }
        let pattern = &rule[tilde + 1..];
        let index = self.keys.iter().position(|(known, _)| **known == *pattern).unwrap_or_else(|| {
            self.keys.push((pattern.into(), KeyAccess::default()));
            self.keys.len() - 1
        });
        let (_, access) = &mut self.keys[index];
        access.reads |= letters.contains(&b'R');
        access.writes |= letters.contains(&b'W');
        Ok(())
    }

    pub(crate) fn allows_key(&self, key: &[u8], needed: KeyAccess) -> bool {
        self.has_all_keys
            || self.keys.iter().any(|(pattern, granted)| {
                (granted.reads || !needed.reads)
                    && (granted.writes || !needed.writes)
                    && glob_pattern::matches(pattern, key)
                    // As in Redis, `%R~*` does not match the empty key.
                    && key.is_empty() == pattern.is_empty()
            })
    }

    pub(crate) fn may_read_all_keys(&self) -> bool {
        self.has_all_keys || self.keys.iter().any(|(pattern, granted)| granted.reads && **pattern == *b"*")
    }

    pub fn allows_channel(&self, channel: &[u8]) -> bool {
        self.has_all_channels || self.channels.iter().any(|pattern| glob_pattern::matches(pattern, channel))
    }

    /// Whether PSUBSCRIBE may use the pattern `wanted`. It is compared literally with the selector's patterns, not matched against them.
    pub fn allows_channel_pattern(&self, wanted: &[u8]) -> bool {
        self.has_all_channels || self.channels.iter().any(|pattern| **pattern == *wanted)
    }

    pub(crate) fn describe_commands(&self) -> Vec<Vec<u8>> {
        let signed = |is_grant, name: &[u8]| [if is_grant { b"+" } else { b"-" }, name].concat();
        let rules = self.command_rules.iter().map(|rule| signed(rule.is_grant, &rule.name));
        [signed(self.allows_other_commands, b"@all")].into_iter().chain(rules).collect()
    }

    pub(crate) fn describe_keys(&self) -> Vec<Vec<u8>> {
        let patterns = self.keys.iter().map(|(pattern, access)| {
            let prefix = match (access.reads, access.writes) {
                (true, false) => "%R~",
                (false, _) => "%W~",
                // `~*` would be parsed as `allkeys`, which cannot be combined with other patterns.
                (true, true) if **pattern == *b"*" && self.keys.len() > 1 => "%RW~",
                (true, true) => "~",
            };
            [prefix.as_bytes(), pattern].concat()
        });
        patterns.chain(self.has_all_keys.then(|| b"~*".to_vec())).collect()
    }

    pub(crate) fn describe_channels(&self) -> Vec<Vec<u8>> {
        let patterns = self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat());
        patterns.chain(self.has_all_channels.then(|| b"&*".to_vec())).collect()
    }

    /// Returns the rules that recreate this selector, whatever the value of `acl-pubsub-default`.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let mut rules = self.describe_keys();
        rules.extend((!self.has_all_channels).then(|| b"resetchannels".to_vec()));
        rules.extend(self.describe_channels());
        rules.extend(self.describe_commands());
        rules
    }
}
