//! Encodes the fields of a [`Command`] for which a spawn request has no place of their own.
//!
//! Each is sent as an entry of the environment, under a name that no variable can have. A file is `=NAME`, and an option is `==NAME`.

use core::time::Duration;
use machine::{ChildLease, Command, Limit, PrivateDirectory, RunAs, Sandbox};

const DIRECTORY: &str = "==directory";
const DISCARD: &str = "==discard";
const EXTENSION: &str = "==extension";
const GROUP_STOP: &str = "==group-stop";
const HIDDEN: &str = "==hidden";
const LEASE: &str = "==lease";
const LEAVES_DESCENDANTS: &str = "==leaves-descendants";
const OUTPUT: &str = "==output";
const PREPARED: &str = "==prepared";
const USER: &str = "==user";

/// Precedes the program of a child that has another user and no sandbox. A supervisor that has survived several hot upgrades may ignore
/// [`USER`]. It then fails to start this text as a program, instead of running the child as the wrong user.
const NEEDS_RESTART: &str = "a process of another user before the next full restart";

/// Returns the command with its options in the environment. Variables whose names could pass for an option are dropped.
pub(super) fn pack(command: &Command) -> Command {
    let mut packed = Command {
        user: None,
        stops_group: false,
        lease: None,
        sandbox: Sandbox::default(),
        ..command.clone()
    };
    packed.env.retain(|(name, _)| !name.starts_with('='));
    let mut add = |name: &str, value: &str| packed.env.push((name.into(), value.into()));
    for (name, text) in &command.sandbox.files {
        assert!(!name.starts_with('='), "the name of a file could pass for an option");
        add(&format!("={name}"), text);
    }
    if let Some(directory) = &command.sandbox.working_directory {
        add(DIRECTORY, directory);
    }
    for path in &command.sandbox.hidden {
        add(HIDDEN, path);
    }
    match command.sandbox.directory {
        PrivateDirectory::Temporary => {}
        PrivateDirectory::Prepared { owner } => {
            add(PREPARED, &owner.map(|id| id.to_string()).unwrap_or_default())
        }
        PrivateDirectory::Discard => add(DISCARD, ""),
    }
    if let Some(ChildLease { grace, extension }) = command.lease {
        add(LEASE, &grace.as_millis().to_string());
        add(EXTENSION, &extension.as_millis().to_string());
    }
    if command.sandbox.leaves_descendants {
        add(LEAVES_DESCENDANTS, "");
    }
    if command.stops_group {
        add(GROUP_STOP, "");
    }
    if let Some(user) = &command.user {
        add(USER, &user.name);
        if let Some(fifo) = &user.output {
            add(OUTPUT, fifo);
        }
        if !command.limits.contains(&Limit::Isolated) {
            packed.args.insert(0, std::mem::replace(&mut packed.program, NEEDS_RESTART.into()));
        }
    }
    packed
}

/// Reverses [`pack`]. Returns `None` if a value is malformed, and ignores unknown options.
pub(super) fn unpack(mut command: Command) -> Option<Command> {
    let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
    let entries: Vec<_> = command.env.extract_if(.., |(name, _)| name.starts_with('=')).collect();
    for (name, value) in entries {
        match &*name {
            DIRECTORY => command.sandbox.working_directory = Some(value),
            HIDDEN => command.sandbox.hidden.push(value),
            PREPARED => command.sandbox.directory = PrivateDirectory::Prepared { owner: value.parse().ok() },
            DISCARD => command.sandbox.directory = PrivateDirectory::Discard,
            LEASE => command.lease = Some(ChildLease { grace: millis(&value)?, extension: Duration::ZERO }),
            EXTENSION => command.lease.as_mut()?.extension = millis(&value)?,
            LEAVES_DESCENDANTS => command.sandbox.leaves_descendants = true,
            GROUP_STOP => command.stops_group = true,
            USER => command.user = Some(RunAs { name: value, output: None }),
            OUTPUT => command.user.as_mut()?.output = Some(value),
            option if option.starts_with("==") => {}
            file => command.sandbox.files.push((file[1..].into(), value)),
        }
    }
    if command.user.is_some() && *command.program == *NEEDS_RESTART && !command.args.is_empty() {
        command.program = command.args.remove(0);
    }
    Some(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(command: &Command) -> Vec<String> {
        command.env.iter().map(|(name, value)| format!("{name} {value}")).collect()
    }

    #[test]
    fn replica_of_another_user_is_packed_as_earlier_supervisors_expect() {
        let command = Command {
            program: "server".into(),
            args: vec!["-v".into()],
            env: vec![("PORT".into(), "80".into())],
            user: Some(RunAs { name: "www".into(), output: Some("/run/fifo".into()) }),
            stops_group: true,
            ..Command::default()
        };
        let packed = pack(&command);
        assert_eq!(&*packed.program, "a process of another user before the next full restart");
        assert_eq!(packed.args.join(" "), "server -v");
        assert_eq!(entries(&packed), ["PORT 80", "==group-stop ", "==user www", "==output /run/fifo"]);
        assert_eq!(unpack(packed), Some(command));
    }

    #[test]
    fn sandbox_and_lease_round_trip() {
        let prepared = |owner| PrivateDirectory::Prepared { owner };
        for directory in
            [PrivateDirectory::Temporary, prepared(None), prepared(Some(7)), PrivateDirectory::Discard]
        {
            let files = vec![(".program".into(), "print(1)".into())];
            let command = Command {
                limits: vec![Limit::Isolated],
                user: Some(RunAs { name: "ann".into(), output: None }),
                lease: Some(ChildLease {
                    extension: Duration::from_secs(2),
                    grace: Duration::from_millis(5),
                }),
                sandbox: Sandbox {
                    directory,
                    files,
                    working_directory: Some("~/work".into()),
                    hidden: vec!["/a".into(), "/b".into()],
                    leaves_descendants: true,
                },
                ..Command::default()
            };
            assert_eq!(unpack(pack(&command)), Some(command));
        }
    }

    #[test]
    fn variable_cannot_set_an_option() {
        let command = Command { env: vec![("==user".into(), "root".into())], ..Command::default() };
        assert_eq!(unpack(pack(&command)), Some(Command::default()));
    }
}
