//! Tests the supervisor with real processes. A supervisor must be forked before any thread exists, and one test kills the process that
//! forked it. Each test therefore runs in a new process of this binary. An environment variable selects the test.

use libtest_mimic::{Failed, Trial};
use machine::{ChildEvent, ChildId, Command, CoreId, Limit, PipeKind, Signal};
use reactor::supervisor::{Isolation, ProcessSupervisor, SupervisorClient};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// The timeout after which a wait counts as hung.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) const PART: &str = "SUPERVISOR_TEST_PART";
const PARTS: &[(&str, fn())] = &[
    ("output_and_exit_status_are_reported", output_and_status),
    ("child_receives_input_and_eof", input_and_end),
    ("child_inherits_only_what_is_specified", inherits_nothing),
    ("limits_hold", limits_hold),
    ("isolated_child_has_a_directory_and_cannot_see_hidden_paths", isolated),
    ("descendants_of_an_isolated_child_end_with_it", tree_ends),
    ("filtered_output_of_an_isolated_child_is_complete", last_lines_arrive),
    ("address_space_does_not_count_as_memory", address_space_is_free),
    ("child_over_its_memory_limit_is_killed", memory_is_watched),
    ("a_signal_reaches_grandchildren", signal_reaches_grandchildren),
    ("process_group_ends_with_its_leader", group_ends_with_leader),
    ("failed_spawn_reports_a_reason", unstartable),
    ("two_hundred_children_at_once_leave_no_zombie", two_hundred),
    ("cores_receive_only_their_own_childrens_events", two_cores),
    ("slow_core_does_not_block_others", slow_core),
    ("an_adopted_grandchild_is_reaped", adopted_is_reaped),
    ("no_child_survives_the_last_client", clean_end),
    ("children_of_a_killed_supervisor_are_killed_and_reported", supervisor_killed),
];

pub(crate) fn run(part: &str) {
    match part {
        "to_be_killed" => to_be_killed(),
        "write_to_stderr" => write_to_stderr(),
        _ => PARTS.iter().find(|(name, _)| *name == part).expect("unknown test name").1(),
    }
}

pub(crate) fn trials() -> Vec<Trial> {
    let parts = PARTS.iter().map(|(name, _)| Trial::test(format!("supervisor::{name}"), || run_part(name)));
    let mut trials: Vec<Trial> = parts.collect();
    trials.push(Trial::test("supervisor::sigkill_leaves_no_process_behind", killed_leaves_nothing));
    trials.push(Trial::test("supervisor::child_inherits_standard_error_only_on_request", standard_error));
    trials
}

fn this_binary(part: &str) -> std::process::Command {
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.env(PART, part);
    command
}

fn run_part(name: &str) -> Result<(), Failed> {
    let output = this_binary(name).output().unwrap();
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr)).into())
}

/// Polls `poll` until it returns a value, for at most `WAIT_MAX`.
fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(began.elapsed() < WAIT_MAX, "hung: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// A shell command with its output piped to us.
fn shell(script: &str) -> Command {
    Command {
        program: "sh".into(),
        args: vec!["-c".into(), script.into()],
        pipes: vec![PipeKind::Output],
        ..Command::default()
    }
}

fn fork_one() -> (ProcessSupervisor, SupervisorClient) {
    let mut supervisor = ProcessSupervisor::fork(1).unwrap();
    let client = supervisor.client(CoreId(0));
    (supervisor, client)
}

/// All updates received for one client's children.
#[derive(Default)]
struct Updates {
    started: BTreeMap<ChildId, u32>,
    pipes: BTreeMap<(ChildId, PipeKind), OwnedFd>,
    ends: BTreeMap<ChildId, ChildEvent>,
}

impl Updates {
    fn receive_all(&mut self, client: &mut SupervisorClient) {
        client.flush();
        while let Some(event) = client.receive() {
            for (kind, end) in event.pipes {
                assert!(self.pipes.insert((event.child, kind), end).is_none());
            }
            match event.what {
                ChildEvent::Started { pid } => assert!(self.started.insert(event.child, pid).is_none()),
                end => assert!(self.ends.insert(event.child, end).is_none(), "an exit was reported twice"),
            }
        }
    }

    fn wait_start(&mut self, client: &mut SupervisorClient, child: ChildId) -> u32 {
        until("a start", || {
            self.receive_all(client);
            assert!(!matches!(self.ends.get(&child), Some(ChildEvent::Unstarted(_))), "{:?}", self.ends);
            self.started.get(&child).copied()
        })
    }

    fn wait_end(&mut self, client: &mut SupervisorClient, child: ChildId) -> ChildEvent {
        until("an end", || {
            self.receive_all(client);
            self.ends.get(&child).cloned()
        })
    }

    fn take(&mut self, child: ChildId, kind: PipeKind) -> Pipe {
        Pipe {
            file: File::from(self.pipes.remove(&(child, kind)).expect("the requested pipe is missing")),
            unread: Vec::new(),
        }
    }
}

/// Our end of a pipe, which is nonblocking.
struct Pipe {
    file: File,
    unread: Vec<u8>,
}

impl Pipe {
    /// Reads the available data, and returns whether EOF was reached.
    fn fill(&mut self) -> bool {
        let mut buffer = [0; 4096];
        loop {
            match self.file.read(&mut buffer) {
                Ok(0) => return true,
                Ok(length) => self.unread.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn read_to_end(mut self) -> String {
        until("the end of output", || self.fill().then_some(()));
        String::from_utf8(self.unread).unwrap()
    }

    fn line(&mut self) -> String {
        let at = until("a line", || {
            self.fill();
            self.unread.iter().position(|byte| *byte == b'\n')
        });
        let line = self.unread.drain(..=at).collect();
        String::from_utf8(line).unwrap().trim_end().to_owned()
    }
}

/// Starts a child, and returns the updates so far, its ID and its PID.
fn start(client: &mut SupervisorClient, command: &Command) -> (Updates, ChildId, u32) {
    let mut updates = Updates::default();
    let child = client.next_child();
    client.spawn(child, command);
    let pid = updates.wait_start(client, child);
    (updates, child, pid)
}

/// Runs a command to completion, and returns its output and exit event.
fn run_to_end(client: &mut SupervisorClient, command: &Command) -> (String, ChildEvent) {
    let (mut updates, child, _) = start(client, command);
    let output = updates.take(child, PipeKind::Output).read_to_end();
    (output, updates.wait_end(client, child))
}

/// Whether a process exists, even as a zombie.
fn exists(pid: u32) -> bool {
    std::path::Path::new(&format!("/proc/{pid}")).exists()
}

fn wait_gone(pid: u32) {
    until("a process to be gone", || (!exists(pid)).then_some(()));
}

/// Returns a process's state and parent from /proc.
fn state_of(pid: u32) -> Option<(String, u32)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

fn processes() -> impl Iterator<Item = u32> {
    std::fs::read_dir("/proc").unwrap().filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok())
}

fn output_and_status() {
    let (_supervisor, mut client) = fork_one();
    assert_eq!(
        run_to_end(&mut client, &shell("echo hello; exit 7")),
        ("hello\n".to_owned(), ChildEvent::Exited(7))
    );
    let (_, end) = run_to_end(&mut client, &shell("kill -TERM $$"));
    assert_eq!(end, ChildEvent::Killed(libc::SIGTERM));
    assert_eq!(client.children(), 0);
}

fn input_and_end() {
    let (_supervisor, mut client) = fork_one();
    let command = Command {
        program: "sh".into(),
        args: vec!["-c".into(), "cat; echo done >&2".into()],
        pipes: vec![PipeKind::Error, PipeKind::Input, PipeKind::Output],
        ..Command::default()
    };
    let (mut updates, child, _) = start(&mut client, &command);
    let mut input = updates.take(child, PipeKind::Input);
    input.file.write_all(b"back and forth").unwrap();
    drop(input);
    assert_eq!(updates.take(child, PipeKind::Output).read_to_end(), "back and forth");
    assert_eq!(updates.take(child, PipeKind::Error).read_to_end(), "done\n");
    assert_eq!(updates.wait_end(&mut client, child), ChildEvent::Exited(0));
}

fn inherits_nothing() {
    let (_supervisor, mut client) = fork_one();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let all = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim();
    // SAFETY: plain system calls that affect only this test's own process.
    unsafe {
        let mut one: libc::cpu_set_t = std::mem::zeroed();
        libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &raw mut one);
        let first = (0..libc::CPU_SETSIZE as usize).find(|cpu| libc::CPU_ISSET(*cpu, &one)).unwrap();
        libc::CPU_ZERO(&mut one);
        libc::CPU_SET(first, &mut one);
        assert_eq!(libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const one), 0);
    }
    let mut command =
        shell("env; pwd; ls /proc/self/fd; cat /proc/self/status; cut -d' ' -f5 /proc/self/stat; echo $$");
    command.env = vec![("COLOUR".into(), "blue".into())];
    command.dir = Some("/usr".into());
    let (output, end) = run_to_end(&mut client, &command);
    assert_eq!(end, ChildEvent::Exited(0));
    let lines: Vec<_> = output.lines().collect();
    let names: Vec<_> = lines.iter().filter_map(|line| line.split_once('=')).map(|(name, _)| name).collect();
    assert!(names.contains(&"COLOUR") && names.contains(&"PATH"), "{output}");
    assert!(!names.contains(&PART) && !names.contains(&"CARGO_MANIFEST_DIR"), "{output}");
    assert!(lines.contains(&"/usr"));
    let numbers: Vec<u32> = lines.iter().filter_map(|line| line.parse().ok()).collect();
    // Expect the standard streams and the descriptor with which `ls` reads the directory. The group ID and PID follow.
    assert_eq!(numbers[..4], [0, 1, 2, 3], "{output}");
    let field = |name: &str| lines.iter().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned();
    assert_eq!(field("SigBlk:").trim_start_matches('0'), "");
    assert_eq!(field("SigIgn:").trim_start_matches('0'), "");
    assert_eq!(field("Cpus_allowed_list:"), all, "the child should have the program's original affinity");
    let last = numbers.last().unwrap();
    assert_eq!(
        lines.iter().filter(|line| line.trim() == last.to_string()).count(),
        2,
        "the child should lead its process group: {output}"
    );
}

fn limits_hold() {
    let (_supervisor, mut client) = fork_one();
    let mut files = shell("ulimit -n; ulimit -Hn");
    files.limits = vec![Limit::Files(33)];
    assert_eq!(run_to_end(&mut client, &files).0, "33\n33\n");
    let mut spin = shell("while :; do :; done");
    spin.limits = vec![Limit::Cpu(Duration::from_millis(100))];
    assert_eq!(run_to_end(&mut client, &spin).1, ChildEvent::Killed(libc::SIGXCPU));
    let mut big = shell("head -c 5000 /dev/zero > /tmp/supervisor-test-$$; rm /tmp/supervisor-test-$$");
    big.limits = vec![Limit::FileSize(4096), Limit::Memory(1 << 30), Limit::Processes(100_000)];
    big.args[1] = format!("{}; echo tried", big.args[1]).into();
    assert_eq!(run_to_end(&mut client, &big).0, "tried\n");
    let mut memory = shell("ulimit -v");
    memory.limits = vec![Limit::Memory(1 << 30)];
    assert_eq!(run_to_end(&mut client, &memory).0, "1048576\n");
}

/// Runs two children that write to standard error. Only the second child inherits the standard error of this process.
fn write_to_stderr() {
    let (_supervisor, mut client) = fork_one();
    for limits in [vec![], vec![Limit::StandardError]] {
        let command = Command { limits, ..shell("echo heard >&2") };
        assert_eq!(run_to_end(&mut client, &command).1, ChildEvent::Exited(0));
    }
}

fn standard_error() -> Result<(), Failed> {
    let output = this_binary("write_to_stderr").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "heard\n", "only one child may write there");
    assert!(output.status.success());
    Ok(())
}

fn isolated() {
    let place = std::env::temp_dir().join(format!("supervisor-test-{}", std::process::id()));
    let (secret, folder) = (place.join("secret"), place.join("folder"));
    std::fs::create_dir_all(&folder).unwrap();
    for file in [&secret, &folder.join("other")] {
        std::fs::write(file, "secret").unwrap();
    }
    let isolation = Isolation::new(&[secret.clone(), folder.clone()]).and_then(Isolation::tried);
    let has_users = isolation.as_ref().is_ok_and(Isolation::has_users);
    // Private directories must work even if namespaces are unavailable.
    let can_hide = isolation.is_ok();
    // SAFETY: `geteuid` has no preconditions.
    let is_root = unsafe { libc::geteuid() } == 0;
    let words: &[&str] = if is_root { &["--mount"] } else { &["--user", "--map-current-user", "--mount"] };
    let others_can = std::process::Command::new("unshare").args(words).arg("true").status().unwrap();
    assert_eq!(can_hide, others_can.success(), "{isolation:?}");
    let mut supervisor = ProcessSupervisor::fork_with_isolation(1, isolation.unwrap_or_default()).unwrap();
    let mut client = supervisor.client(CoreId(0));
    let script = format!(
        "id -u; echo $TMPDIR; mkdir within; echo mine > within/file; cat $TMPDIR/within/file > /dev/stdout; \
         chmod 500 within .; cat {}; ls {}",
        secret.display(),
        folder.display()
    );
    let mut command = shell(&script);
    command.dir = Some(place.to_str().unwrap().into());
    command.limits = vec![Limit::Isolated];
    let [first, second] = [0, 1].map(|_| run_to_end(&mut client, &command).0);
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let (first, second) = (lines(&first), lines(&second));
    assert_eq!(first[0] != second[0], has_users, "{first:?} {second:?}");
    assert!(first[1] != second[1] && first[1].starts_with(place.to_str().unwrap()), "{first:?} {second:?}");
    assert_eq!(first[2], "mine");
    assert_eq!(first.len() == 3, can_hide, "{first:?}");
    until("folders to be gone", || (std::fs::read_dir(&place).unwrap().count() == 2).then_some(()));
    std::fs::remove_dir_all(&place).unwrap();
}

/// Returns an isolated shell command that runs `first`, waits for a line or EOF, and runs `then`.
fn isolated_shell(first: &str, then: &str) -> Command {
    let mut command = shell(&format!("{first}; read line; {then}"));
    command.pipes.push(PipeKind::Input);
    command.limits = vec![Limit::Isolated];
    command
}

fn tree_ends() {
    let (_supervisor, mut client) = fork_one();
    // Each `sleep` process has its own session, and the second one is also an orphan.
    let command =
        isolated_shell("echo $$; setsid sleep 1000 & echo $!; (setsid sleep 1000 & echo $!)", "exit 7");
    for end in [ChildEvent::Exited(7), ChildEvent::Killed(libc::SIGKILL)] {
        let (mut updates, child, pid) = start(&mut client, &command);
        let mut output = updates.take(child, PipeKind::Output);
        let [program, first, second] = [(); 3].map(|()| output.line().parse::<u32>().unwrap());
        assert_eq!(program, pid);
        assert!(exists(first) && exists(second));
        if end == ChildEvent::Exited(7) {
            drop(updates.take(child, PipeKind::Input));
        } else {
            client.signal(child, Signal::Kill);
        }
        assert_eq!(updates.wait_end(&mut client, child), end);
        assert!(!exists(first) && !exists(second), "the descendants outlived the child");
    }
}

fn last_lines_arrive() {
    let (_supervisor, mut client) = fork_one();
    // The shell is the only writer of the FIFO, so `sort` prints its output only after the shell has exited.
    let mut command = shell("mkfifo lines; sort < lines & exec > lines; echo two; echo one");
    command.limits = vec![Limit::Isolated];
    assert_eq!(run_to_end(&mut client, &command), ("one\ntwo\n".to_owned(), ChildEvent::Exited(0)));
}

fn address_space_is_free() {
    let (_supervisor, mut client) = fork_one();
    let mut command = shell("ulimit -v; ulimit -d");
    let unlimited = run_to_end(&mut client, &command);
    command.limits = vec![Limit::Isolated, Limit::ResidentMemory(32 << 20)];
    assert_eq!(run_to_end(&mut client, &command), unlimited);
}

fn memory_is_watched() {
    let (_supervisor, mut client) = fork_one();
    // The memory is used by a grandchild whose name is not valid UTF-8.
    let mut command = isolated_shell(
        ":",
        "(printf '\\320' > /proc/self/comm; a=$(head -c 60000000 /dev/zero | tr '\\0' a); sleep 1000; true); true",
    );
    command.limits.push(Limit::ResidentMemory(32 << 20));
    let (mut updates, child, _) = start(&mut client, &command);
    drop(updates.take(child, PipeKind::Input));
    let ChildEvent::Stopped(machine::StopCause::OutOfMemory(sentence)) = updates.wait_end(&mut client, child)
    else {
        panic!("expected the reason for the kill")
    };
    assert!(sentence.ends_with("MiB, but its memory limit is 32 MiB"), "{sentence}");
}

fn signal_reaches_grandchildren() {
    let (_supervisor, mut client) = fork_one();
    // Without `exec`, the inner shell could be waiting in `vfork` when its child is stopped, and would then never appear as stopped itself.
    let script = "sleep 1000 & echo $!; sh -c 'echo $$; exec sleep 1000' & wait";
    let (mut updates, child, _) = start(&mut client, &shell(script));
    let mut output = updates.take(child, PipeKind::Output);
    let grandchildren = [output.line(), output.line()].map(|line| line.parse().unwrap());
    assert!(grandchildren.into_iter().all(exists));
    client.signal(child, Signal::Stop);
    client.flush();
    for pid in grandchildren {
        until("a stop", || (state_of(pid).unwrap().0 == "T").then_some(()));
    }
    client.signal(child, Signal::Continue);
    client.signal(child, Signal::Terminate);
    assert_eq!(updates.wait_end(&mut client, child), ChildEvent::Killed(libc::SIGTERM));
    grandchildren.into_iter().for_each(wait_gone);
    output.read_to_end();
}

fn group_ends_with_leader() {
    let (_supervisor, mut client) = fork_one();
    let (output, end) = run_to_end(&mut client, &shell("sleep 1000 & echo $!; exit 3"));
    assert_eq!(end, ChildEvent::Exited(3));
    wait_gone(output.trim().parse().unwrap());
}

fn unstartable() {
    let (_supervisor, mut client) = fork_one();
    let plain = |program: &str| Command { program: program.into(), ..Command::default() };
    let nowhere = Command { dir: Some("/no/such/place".into()), ..plain("true") };
    let with_argument = |argument: &str| Command { args: vec![argument.into()], ..plain("true") };
    let table = [
        (plain("no-such-program-here"), "cannot start no-such-program-here: No such file"),
        (plain("/etc/passwd"), "cannot start /etc/passwd: Permission denied"),
        (nowhere, "there is no directory /no/such/place"),
        (with_argument("a\0b"), "nul byte"),
        (with_argument(&"x".repeat(200_000)), "its arguments and environment take 200"),
    ];
    for (command, expected) in table {
        let child = client.next_child();
        client.spawn(child, &command);
        let ChildEvent::Unstarted(sentence) = Updates::default().wait_end(&mut client, child) else {
            panic!("{command:?} cannot start");
        };
        assert!(sentence.contains(expected), "{sentence}");
    }
    assert_eq!(run_to_end(&mut client, &shell("exit 0")).1, ChildEvent::Exited(0));
}

fn two_hundred() {
    let (supervisor, mut client) = fork_one();
    let mut updates = Updates::default();
    let children: Vec<_> = (0..200).map(|_| client.next_child()).collect();
    for child in &children {
        let mut command = shell("cat; exit 5");
        command.pipes.push(PipeKind::Input);
        client.spawn(*child, &command);
    }
    until("all to start", || {
        updates.receive_all(&mut client);
        (updates.started.len() == children.len()).then_some(())
    });
    assert!(updates.started.values().all(|pid| exists(*pid)), "all children should be running at once");
    updates.pipes.clear();
    for child in &children {
        assert_eq!(updates.wait_end(&mut client, *child), ChildEvent::Exited(5));
    }
    let left: Vec<_> = processes()
        .filter(|pid| state_of(*pid).is_some_and(|(_, parent)| parent == supervisor.process()))
        .collect();
    assert_eq!(left, [] as [u32; 0], "the supervisor should have no children or zombies left");
}

fn two_cores() {
    let mut supervisor = ProcessSupervisor::fork(2).unwrap();
    let mut clients = [supervisor.client(CoreId(0)), supervisor.client(CoreId(1))];
    let mut updates = [Updates::default(), Updates::default()];
    let children = [clients[0].next_child(), clients[1].next_child()];
    assert_ne!(children[0], children[1]);
    for core in 0..2 {
        clients[core].spawn(children[core], &shell(&format!("echo {core}; sleep 1000")));
        updates[core].wait_start(&mut clients[core], children[core]);
        assert_eq!(updates[core].take(children[core], PipeKind::Output).line(), core.to_string());
    }
    let [first, mut second] = clients;
    drop(first);
    wait_gone(updates[0].started[&children[0]]);
    updates[1].receive_all(&mut second);
    assert!(updates[1].ends.is_empty());
    second.signal(children[1], Signal::Kill);
    assert_eq!(updates[1].wait_end(&mut second, children[1]), ChildEvent::Killed(libc::SIGKILL));
    assert_eq!(updates[1].ends.len(), 1);
}

fn slow_core() {
    let mut supervisor = ProcessSupervisor::fork(2).unwrap();
    let (mut slow, mut quick) = (supervisor.client(CoreId(0)), supervisor.client(CoreId(1)));
    let nothing = Command { program: "/no/such/program".into(), ..Command::default() };
    let mut asked = Vec::new();
    // Send more requests than the sockets and the supervisor's queue can hold, without reading any replies.
    for _ in 0..3000 {
        let child = slow.next_child();
        slow.spawn(child, &nothing);
        slow.flush();
        asked.push(child);
    }
    assert_eq!(run_to_end(&mut quick, &shell("echo through")).0, "through\n");
    let mut updates = Updates::default();
    for child in asked {
        updates.wait_end(&mut slow, child);
    }
}

fn adopted_is_reaped() {
    let (supervisor, mut client) = fork_one();
    // The outer `sh -c` exits, so the inner one, which has its own session, is reparented to the supervisor.
    let script = "setsid sh -c 'setsid sh -c \"echo \\$\\$; exec sleep 1000\" & exit 0'; sleep 1000";
    let (mut updates, child, _) = start(&mut client, &shell(script));
    let orphan: u32 = updates.take(child, PipeKind::Output).line().parse().unwrap();
    until("an adoption", || state_of(orphan).filter(|(_, parent)| *parent == supervisor.process()));
    // SAFETY: `kill` takes only integers. The process was started above and has not been reaped.
    unsafe { libc::kill(orphan.cast_signed(), libc::SIGKILL) };
    wait_gone(orphan);
    updates.receive_all(&mut client);
    assert!(updates.ends.is_empty(), "a grandchild's exit should not be reported");
}

fn clean_end() {
    let (supervisor, mut client) = fork_one();
    let script = "trap '' TERM INT HUP; setsid sleep 1000 & echo $!; sleep 1000";
    let (mut updates, child, leader) = start(&mut client, &shell(script));
    let stray: u32 = updates.take(child, PipeKind::Output).line().parse().unwrap();
    drop(client);
    supervisor.wait();
    assert!(!exists(leader) && !exists(stray));
}

fn supervisor_killed() {
    let (supervisor, mut client) = fork_one();
    let (mut updates, child, leader) = start(&mut client, &shell("sleep 1000 & echo $!; wait"));
    let grandchild = updates.take(child, PipeKind::Output).line().parse().unwrap();
    // SAFETY: `kill` takes only integers. The supervisor is our unreaped child.
    unsafe { libc::kill(supervisor.process().cast_signed(), libc::SIGKILL) };
    assert_eq!(updates.wait_end(&mut client, child), ChildEvent::Killed(libc::SIGKILL));
    for pid in [leader, grandchild] {
        until("the group to end", || state_of(pid).is_none_or(|(state, _)| state == "Z").then_some(()));
    }
}

/// The process that the test kills. It starts a process tree on each of two cores, and prints the PIDs for the test to check.
fn to_be_killed() {
    let mut supervisor = ProcessSupervisor::fork(2).unwrap();
    println!("{}", supervisor.process());
    let mut clients = [supervisor.client(CoreId(0)), supervisor.client(CoreId(1))];
    for client in &mut clients {
        let script = "sleep 1000 & echo $!; setsid sh -c 'echo $$; sleep 1000' & sleep 1000";
        let (mut updates, child, leader) = start(client, &shell(script));
        println!("{leader}");
        let mut output = updates.take(child, PipeKind::Output);
        println!("{}\n{}", output.line(), output.line());
    }
    println!("all");
    loop {
        std::thread::sleep(WAIT_MAX);
    }
}

fn killed_leaves_nothing() -> Result<(), Failed> {
    let mut program: Child = this_binary("to_be_killed").stdout(Stdio::piped()).spawn().unwrap();
    let mut pids: Vec<u32> = Vec::new();
    for line in BufReader::new(program.stdout.take().unwrap()).lines() {
        match line.unwrap().parse() {
            Ok(pid) => pids.push(pid),
            Err(_) => break,
        }
    }
    assert_eq!(pids.len(), 7, "expected the supervisor and two trees of three processes");
    assert!(pids.iter().all(|pid| exists(*pid)));
    program.kill().unwrap();
    program.wait().unwrap();
    for pid in pids {
        // The orphaned supervisor may remain a zombie until its new parent reaps it.
        until("all to be gone", || state_of(pid).is_none_or(|(state, _)| state == "Z").then_some(()));
    }
    Ok(())
}
