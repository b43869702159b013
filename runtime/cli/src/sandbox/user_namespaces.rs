//! Finds out which system setting prevents this process from using user namespaces. `faas` and `scheduler` need user namespaces
//! for their sandbox, unless they run as root.
//!
//! This module reads the settings, because the `errno` of a failed attempt to set up a namespace does not identify the cause. Under
//! Ubuntu's AppArmor policy, creating the namespace even succeeds, and only a later call fails.

use std::path::Path;

/// If a system setting denies user namespaces to this process, returns a message that names the setting and the command that
/// changes it.
fn denial() -> Option<String> {
    let read = |path: &str| Some(std::fs::read_to_string(path).ok()?.trim().to_owned());
    diagnose(read, &std::env::current_exe().ok()?)
}

/// Takes a message that reports an unavailable sandbox. If a system setting is the cause, appends the explanation from [`denial`].
pub fn explained(message: String) -> String {
    match denial() {
        Some(cause) => format!("{message}. {cause}"),
        None => message,
    }
}

fn diagnose(read: impl Fn(&str) -> Option<String>, program: &Path) -> Option<String> {
    let is = |path: &str, value: &str| read(path).as_deref() == Some(value);
    let status = read("/proc/self/status").unwrap_or_default();
    let effective_user = status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().nth(1));
    if effective_user == Some("0") {
        return None;
    }
    for (setting, allowing) in [("user.max_user_namespaces", 15_000), ("kernel.unprivileged_userns_clone", 1)]
    {
        if is(&format!("/proc/sys/{}", setting.replace('.', "/")), "0") {
            return Some(format!(
                "User namespaces are disabled; to enable them: sudo sysctl {setting}={allowing}"
            ));
        }
    }
    // This file contains the name of the process's AppArmor profile, or `unconfined` if the process has none.
    let has_profile = read("/proc/self/attr/apparmor/current").is_some_and(|label| label != "unconfined");
    (is("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1") && !has_profile).then(|| {
        format!(
            "AppArmor denies user namespaces to programs without a profile \
             (kernel.apparmor_restrict_unprivileged_userns is 1); to allow them: {}",
            load_profile_command(program)
        )
    })
}

/// Returns a shell command that installs an AppArmor profile for `program`. The profile is the same as in
/// `scripts/packages/apparmor`.
fn load_profile_command(program: &Path) -> String {
    let path = program.to_string_lossy();
    // Suggest a command only if the path consists of safe characters. Other characters may have a special meaning to the shell or
    // in AppArmor's patterns.
    if !path.chars().all(|character| character.is_alphanumeric() || "/._-+ ".contains(character)) {
        return "copy the program to /usr/local/bin, and run its doctor command there".to_owned();
    }
    let name = format!("ringwise{}", path.replace(['/', ' '], "."));
    format!(
        "echo 'abi <abi/4.0>, profile {name} \"{path}\" flags=(unconfined) {{ userns, }}' \
         | sudo tee /etc/apparmor.d/{name} && sudo apparmor_parser --replace /etc/apparmor.d/{name}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: (&str, &str) = ("/proc/self/status", "Name:\tfaas\nUid:\t1000\t1000\t1000\t1000");
    const ROOT: (&str, &str) = ("/proc/self/status", "Name:\tfaas\nUid:\t0\t0\t0\t0");
    const RESTRICTED: (&str, &str) = ("/proc/sys/kernel/apparmor_restrict_unprivileged_userns", "1");
    const LABEL: &str = "/proc/self/attr/apparmor/current";

    fn cause(files: &[(&str, &str)], program: &str) -> Option<String> {
        let read =
            |path: &str| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned());
        diagnose(read, Path::new(program))
    }

    #[test]
    fn apparmor_is_blamed_only_for_an_ordinary_user_without_a_profile() {
        let found = cause(&[USER, RESTRICTED, (LABEL, "unconfined")], "/opt/faas").unwrap();
        assert!(
            found.contains("profile ringwise.opt.faas \"/opt/faas\" flags=(unconfined) { userns, }"),
            "{found}"
        );
        assert_eq!(cause(&[USER, RESTRICTED, (LABEL, "ringwise-faas (unconfined)")], "/opt/faas"), None);
        assert_eq!(cause(&[ROOT, RESTRICTED, (LABEL, "unconfined")], "/opt/faas"), None);
        assert_eq!(cause(&[USER, (RESTRICTED.0, "0"), (LABEL, "unconfined")], "/opt/faas"), None);
    }

    #[test]
    fn no_shell_command_is_suggested_for_a_path_with_special_characters() {
        let found = cause(&[USER, RESTRICTED], "/home/o'neil/faas").unwrap();
        assert!(found.ends_with("run its doctor command there"), "{found}");
    }

    #[test]
    fn a_sysctl_that_disables_user_namespaces_is_named() {
        let found = cause(&[USER, ("/proc/sys/kernel/unprivileged_userns_clone", "0")], "/opt/faas").unwrap();
        assert!(found.ends_with("sudo sysctl kernel.unprivileged_userns_clone=1"), "{found}");
    }
}
