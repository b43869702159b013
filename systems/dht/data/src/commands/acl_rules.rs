//! Parses ACL rules, and checks the names in them against the command table. Both the ACL commands and the configuration use this module.

use crate::acl::file;
use crate::acl::selector::{CommandRule, RuleContext, RuleResult, SYNTAX};
use crate::commands::describe::CATEGORIES;
use crate::commands::row::INTERNAL;
use crate::commands::table::{self, COMMANDS};
use crate::config::access_control::AccessControl;
use crate::config::settings::LoginSettings;

/// The commands and categories of Redis 8.8 and Valkey 9.1 that this server lacks. Rules may still refer to them, so that ACL files that
/// were written for Redis can be loaded.
const ABSENT: &str = "\
    @array @bloom @cms @cuckoo @json @search @tdigest @timeseries @topk arcount ardel ardelrange arget argetrange argrep arinfo \
    arinsert arlastitems arlen armget armset arnext arop arring arscan arseek arset client|capa client|import-source clusterscan \
    cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|cancelslotmigrations cluster|count-failure-reports \
    cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslot cluster|flushslots cluster|forget \
    cluster|getslotmigrations cluster|meet cluster|migrateslots cluster|migration cluster|myshardid cluster|replicate \
    cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slot-stats cluster|syncslots commandlog \
    commandlog|get commandlog|help commandlog|len commandlog|reset hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start \
    hotkeys|stop module|load module|loadex module|unload restore-asking script|show trimslots vadd vcard vdim vemb vgetattr vinfo \
    vismember vlinks vrandmember vrange vrem vsetattr vsim";

/// The commands of the modules that come with Redis 8 and Valkey begin with one of these words and a dot.
const MODULE_PREFIXES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

pub fn rule_context(grants_all_channels: bool) -> RuleContext {
    RuleContext { grants_all_channels, check_name }
}

pub fn is_known(name: &[u8]) -> bool {
    let is_in = |list: &str, name: &[u8]| list.split(' ').any(|known| known.as_bytes() == name);
    name.strip_prefix(b"@")
        .is_some_and(|category| CATEGORIES.iter().any(|known| known.as_bytes() == category))
        || COMMANDS.iter().any(|command| !command.has(INTERNAL) && command.name.as_bytes() == name)
        || is_in(ABSENT, name)
        || name.iter().position(|byte| *byte == b'.').is_some_and(|dot| is_in(MODULE_PREFIXES, &name[..dot]))
}

fn check_name(CommandRule { is_grant, name }: &CommandRule) -> RuleResult {
    const UNKNOWN: &str = "Unknown command or category name in ACL";
    if is_known(name) {
        return Ok(());
    }
    // The only other valid form is `+command|first-argument`.
    let bar = name.iter().rposition(|byte| *byte == b'|').filter(|_| *is_grant).ok_or(UNKNOWN)?;
    match &name[..bar] {
        command if command.starts_with(b"@") || !is_known(command) => Err(UNKNOWN),
        command if command.contains(&b'|') => Err("Allowing first-arg of a subcommand is not supported"),
        _ if bar + 1 == name.len() => Err(SYNTAX),
        command if table::find(command).is_some_and(|command| command.subcommands > 0) => Err(UNKNOWN),
        _ => Ok(()),
    }
}

impl AccessControl {
    /// Defines a user by the rules of ACL SETUSER, replacing any user of that name.
    ///
    /// # Errors
    /// Returns a message if the name or a rule is invalid. The message never contains a password.
    pub fn define(&mut self, name: &str, rules: &[&str], settings: LoginSettings) -> Result<(), String> {
        let rules: Vec<&[u8]> = rules.iter().map(|rule| rule.as_bytes()).collect();
        let context = rule_context(settings.grants_all_channels);
        self.users.insert(file::parse_user(name.as_bytes(), &rules, context)?.into());
        Ok(())
    }

    /// Parses `text` as an ACL file, and defines the users that it lists.
    ///
    /// # Errors
    /// If a line is invalid, no user is changed, and a message about the first such line is returned. The message never contains a
    /// password.
    pub fn define_all(&mut self, text: &str, settings: LoginSettings) -> Result<(), String> {
        let users = file::parse(text.as_bytes(), rule_context(settings.grants_all_channels))?;
        users.into_iter().for_each(|user| self.users.insert(user.into()));
        Ok(())
    }
}
