//! The messages between a core and the supervisor. Each packet holds one message, whose first byte is its type.
//!
//! The supervisor survives every hot upgrade, so the other end may be from an earlier release with the same
//! [`PROTOCOL`](crate::PROTOCOL). The bytes of a message therefore never change. The parsers still return `None` for malformed input instead of panicking,
//! because the supervisor must survive bugs in the program.

use super::spawn_options;
use machine::{ChildEvent, ChildId, Command, Instant, Limit, PipeKind, Signal, StopCause};
use std::time::Duration;

/// The error text of an `Unstarted` report is truncated to this many bytes.
pub(super) const SENTENCE_MAX: usize = 1024;

const SPAWN: u8 = 1;
const SIGNAL: u8 = 2;
const STARTED: u8 = 3;
const UNSTARTED: u8 = 4;
const EXITED: u8 = 5;
const KILLED: u8 = 6;
const ADOPT: u8 = 7;
const ADD_CLIENT: u8 = 8;
const LEASE: u8 = 9;

/// The text of the `UNSTARTED` message that reports [`StopCause::LeaseExpired`]. Any other such message for a child that has started reports
/// [`StopCause::OutOfMemory`], which only the client can tell.
const LEASE_EXPIRED: &str = "its lease expired";

/// The order in which the descriptors of a child's pipes are attached to a packet.
pub(super) const PIPE_KINDS: [PipeKind; 3] = [PipeKind::Input, PipeKind::Output, PipeKind::Error];

/// The bit that represents [`Limit::StandardError`]. It is sent in the byte that lists the pipes, and not in the list
/// of limits. The reason is that after a hot upgrade, the supervisor may be from an older release than its client. An
/// older supervisor ignores unknown bits. An unknown limit, however, would make that supervisor disconnect the client
/// and kill that client's children.
const STANDARD_ERROR_BIT: u8 = 8;

/// A message to the supervisor.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    Spawn(ChildId, Box<Command>),
    /// Sends a signal, given by its number, to a child.
    Signal(ChildId, i32),
    /// Makes this client an additional owner of a child.
    Adopt(ChildId),
    /// Registers the attached socket as a new client, for a hot upgrade.
    AddClient,
    /// Renews the lease of this client's children until the given time, which is on the monotonic clock.
    Lease(Instant),
}

/// A message from the supervisor. The descriptors of `pipes` are attached to it in the same order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) child: ChildId,
    pub(super) what: ChildEvent,
    pub(super) pipes: Vec<PipeKind>,
}

pub(super) fn signal_number(signal: Signal) -> i32 {
    match signal {
        Signal::Interrupt => libc::SIGINT,
        Signal::Terminate => libc::SIGTERM,
        Signal::Kill => libc::SIGKILL,
        Signal::HangUp => libc::SIGHUP,
        Signal::Stop => libc::SIGSTOP,
        Signal::Continue => libc::SIGCONT,
        Signal::User1 => libc::SIGUSR1,
        Signal::User2 => libc::SIGUSR2,
    }
}

pub(super) fn write_spawn(child: ChildId, command: &Command) -> Vec<u8> {
    let command = spawn_options::pack(command);
    let mut bytes = begin(SPAWN, child);
    put_text(&mut bytes, &command.program);
    put_count(&mut bytes, command.args.len());
    for arg in &command.args {
        put_text(&mut bytes, arg);
    }
    put_count(&mut bytes, command.env.len());
    for (name, value) in &command.env {
        put_text(&mut bytes, name);
        put_text(&mut bytes, value);
    }
    bytes.push(u8::from(command.dir.is_some()));
    put_text(&mut bytes, command.dir.as_deref().unwrap_or(""));
    let has_standard_error = command.limits.contains(&Limit::StandardError);
    bytes.push(pipes_to_bits(&command.pipes) | if has_standard_error { STANDARD_ERROR_BIT } else { 0 });
    let limits: Vec<_> = command.limits.iter().filter_map(|limit| limit_to_numbers(*limit)).collect();
    put_count(&mut bytes, limits.len());
    for (kind, bound) in limits {
        bytes.push(kind);
        bytes.extend_from_slice(&bound.to_le_bytes());
    }
    bytes
}

pub(super) fn write_signal(child: ChildId, signal: Signal) -> Vec<u8> {
    with_number(SIGNAL, child, signal_number(signal))
}

pub(super) fn write_adopt(child: ChildId) -> Vec<u8> {
    begin(ADOPT, child)
}

pub(super) fn write_add_client() -> Vec<u8> {
    begin(ADD_CLIENT, ChildId(0))
}

pub(super) fn write_lease(until: Instant) -> Vec<u8> {
    [&begin(LEASE, ChildId(0))[..], &until.nanos().to_le_bytes()].concat()
}

pub(super) fn is_lease(request: &[u8]) -> bool {
    request.first() == Some(&LEASE)
}

pub(super) fn read_request(bytes: &[u8]) -> Option<Request> {
    let mut reader = Reader { rest: bytes };
    let kind = reader.read_u8()?;
    let child = ChildId(reader.read_u64()?);
    let request = match kind {
        SPAWN => Request::Spawn(child, spawn_options::unpack(reader.read_command()?)?.into()),
        SIGNAL => Request::Signal(child, reader.read_i32()?),
        ADOPT => Request::Adopt(child),
        ADD_CLIENT => Request::AddClient,
        LEASE => Request::Lease(Instant::from_nanos(reader.read_u64()?)),
        _ => return None,
    };
    reader.rest.is_empty().then_some(request)
}

pub(super) fn write_report(report: &Report) -> Vec<u8> {
    match &report.what {
        ChildEvent::Started { pid } => {
            let mut bytes = with_number(STARTED, report.child, pid.cast_signed());
            bytes.push(pipes_to_bits(&report.pipes));
            bytes
        }
        ChildEvent::Unstarted(sentence) | ChildEvent::Stopped(StopCause::OutOfMemory(sentence)) => {
            with_sentence(UNSTARTED, report.child, sentence)
        }
        ChildEvent::Stopped(StopCause::LeaseExpired) => with_sentence(UNSTARTED, report.child, LEASE_EXPIRED),
        ChildEvent::Exited(status) => with_number(EXITED, report.child, *status),
        ChildEvent::Killed(signal) => with_number(KILLED, report.child, *signal),
    }
}

pub(super) fn read_report(bytes: &[u8]) -> Option<Report> {
    let mut reader = Reader { rest: bytes };
    let kind = reader.read_u8()?;
    let child = ChildId(reader.read_u64()?);
    let mut pipes = Vec::new();
    let what = match kind {
        STARTED => {
            let pid = reader.read_i32()?.unsigned_abs();
            pipes = pipes_from_bits(reader.read_u8()?);
            ChildEvent::Started { pid }
        }
        UNSTARTED => match reader.read_str()? {
            sentence if *sentence == *LEASE_EXPIRED => ChildEvent::Stopped(StopCause::LeaseExpired),
            sentence => ChildEvent::Unstarted(sentence),
        },
        EXITED => ChildEvent::Exited(reader.read_i32()?),
        KILLED => ChildEvent::Killed(reader.read_i32()?),
        _ => return None,
    };
    reader.rest.is_empty().then_some(Report { child, what, pipes })
}

fn begin(kind: u8, child: ChildId) -> Vec<u8> {
    let mut bytes = vec![kind];
    bytes.extend_from_slice(&child.0.to_le_bytes());
    bytes
}

fn with_number(kind: u8, child: ChildId, number: i32) -> Vec<u8> {
    [&begin(kind, child)[..], &number.to_le_bytes()].concat()
}

fn with_sentence(kind: u8, child: ChildId, sentence: &str) -> Vec<u8> {
    let mut bytes = begin(kind, child);
    put_text(&mut bytes, &sentence[..sentence.floor_char_boundary(SENTENCE_MAX)]);
    bytes
}

/// Writes a count as four bytes. A count above `u32::MAX` is clamped, which is harmless because such a message is too
/// large to be sent.
fn put_count(bytes: &mut Vec<u8>, count: usize) {
    bytes.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_count(bytes, text.len());
    bytes.extend_from_slice(text.as_bytes());
}

fn pipes_to_bits(pipes: &[PipeKind]) -> u8 {
    pipes.iter().fold(0, |bits, kind| {
        bits | match kind {
            PipeKind::Input => 1,
            PipeKind::Output => 2,
            PipeKind::Error => 4,
        }
    })
}

fn pipes_from_bits(bits: u8) -> Vec<PipeKind> {
    PIPE_KINDS.into_iter().filter(|kind| bits & pipes_to_bits(&[*kind]) != 0).collect()
}

/// Returns the type code and the value that represent a limit. Returns `None` for `Limit::StandardError`, which is sent
/// as `STANDARD_ERROR_BIT`.
fn limit_to_numbers(limit: Limit) -> Option<(u8, u64)> {
    Some(match limit {
        Limit::Memory(bytes) => (1, bytes),
        Limit::Cpu(time) => (2, time.as_secs() + u64::from(time.subsec_nanos() > 0)),
        Limit::Files(count) => (3, count),
        Limit::FileSize(bytes) => (4, bytes),
        Limit::Processes(count) => (5, count),
        Limit::Isolated => (6, 0),
        Limit::ResidentMemory(bytes) => (7, bytes),
        Limit::StandardError => return None,
    })
}

fn limit_from_numbers(kind: u8, bound: u64) -> Option<Limit> {
    Some(match kind {
        1 => Limit::Memory(bound),
        2 => Limit::Cpu(Duration::from_secs(bound)),
        3 => Limit::Files(bound),
        4 => Limit::FileSize(bound),
        5 => Limit::Processes(bound),
        6 => Limit::Isolated,
        7 => Limit::ResidentMemory(bound),
        _ => return None,
    })
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*head)
    }

    fn read_u8(&mut self) -> Option<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    fn read_i32(&mut self) -> Option<i32> {
        self.take().map(i32::from_le_bytes)
    }

    fn read_u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn read_count(&mut self) -> Option<usize> {
        self.take().map(|bytes| u32::from_le_bytes(bytes) as usize)
    }

    fn read_str(&mut self) -> Option<Box<str>> {
        let length = self.read_count()?;
        let (text, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        std::str::from_utf8(text).ok().map(Into::into)
    }

    fn read_command(&mut self) -> Option<Command> {
        let mut command = Command { program: self.read_str()?, ..Command::default() };
        // Each element consumes at least one byte, so the message's length bounds these loops even if a count is bogus.
        for _ in 0..self.read_count()? {
            command.args.push(self.read_str()?);
        }
        for _ in 0..self.read_count()? {
            command.env.push((self.read_str()?, self.read_str()?));
        }
        let has_dir = self.read_u8()? != 0;
        command.dir = has_dir.then_some(self.read_str()?);
        let bits = self.read_u8()?;
        command.pipes = pipes_from_bits(bits);
        for _ in 0..self.read_count()? {
            command.limits.push(limit_from_numbers(self.read_u8()?, self.read_u64()?)?);
        }
        if bits & STANDARD_ERROR_BIT != 0 {
            command.limits.push(Limit::StandardError);
        }
        Some(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_command() -> Command {
        Command {
            program: "python3".into(),
            args: vec!["-c".into(), "".into(), "print('å')".into()],
            env: vec![("A".into(), "1".into()), ("B".into(), "".into())],
            dir: Some("/tmp".into()),
            pipes: PIPE_KINDS.to_vec(),
            limits: vec![
                Limit::Memory(1 << 40),
                Limit::Cpu(Duration::from_secs(3)),
                Limit::Files(64),
                Limit::FileSize(0),
                Limit::Processes(7),
                Limit::Isolated,
                Limit::ResidentMemory(1 << 30),
                Limit::StandardError,
            ],
            ..Command::default()
        }
    }

    fn reports() -> Vec<Report> {
        let child = ChildId(3 << 48 | 9);
        let plain = |what| Report { child, what, pipes: Vec::new() };
        vec![
            Report {
                child,
                what: ChildEvent::Started { pid: 77 },
                pipes: vec![PipeKind::Input, PipeKind::Error],
            },
            plain(ChildEvent::Unstarted("no such file".into())),
            plain(ChildEvent::Stopped(StopCause::LeaseExpired)),
            plain(ChildEvent::Exited(255)),
            plain(ChildEvent::Killed(9)),
        ]
    }

    #[test]
    fn requests_round_trip() {
        for command in [full_command(), Command { program: "true".into(), ..Command::default() }] {
            let bytes = write_spawn(ChildId(5), &command);
            assert_eq!(read_request(&bytes), Some(Request::Spawn(ChildId(5), command.into())));
        }
        assert_eq!(read_request(&write_adopt(ChildId(7))), Some(Request::Adopt(ChildId(7))));
        assert_eq!(read_request(&write_add_client()), Some(Request::AddClient));
        let bytes = write_signal(ChildId(6), Signal::Terminate);
        assert_eq!(read_request(&bytes), Some(Request::Signal(ChildId(6), libc::SIGTERM)));
    }

    #[test]
    fn cpu_limit_is_rounded_up_to_seconds() {
        let command = Command { limits: vec![Limit::Cpu(Duration::from_millis(1200))], ..Command::default() };
        let Some(Request::Spawn(_, read)) = read_request(&write_spawn(ChildId(1), &command)) else {
            panic!("the message was not decoded");
        };
        assert_eq!(read.limits, [Limit::Cpu(Duration::from_secs(2))]);
    }

    #[test]
    fn standard_error_encoding_is_backward_compatible() {
        let spawn = |limits| write_spawn(ChildId(1), &Command { limits, ..Command::default() });
        let (without, with) = (spawn(Vec::new()), spawn(vec![Limit::StandardError]));
        let differences: Vec<_> = without.iter().zip(&with).filter(|(one, other)| one != other).collect();
        assert_eq!((with.len(), differences), (without.len(), vec![(&0, &STANDARD_ERROR_BIT)]));
        assert!(pipes_from_bits(STANDARD_ERROR_BIT).is_empty());
    }

    #[test]
    fn reports_round_trip() {
        for report in reports() {
            assert_eq!(read_report(&write_report(&report)), Some(report));
        }
    }

    #[test]
    fn truncated_and_overlong_messages_are_rejected() {
        let mut requests =
            vec![write_spawn(ChildId(5), &full_command()), write_signal(ChildId(6), Signal::Kill)];
        for bytes in &mut requests {
            for cut in 0..bytes.len() {
                assert_eq!(read_request(&bytes[..cut]), None, "cut at {cut}");
            }
            bytes.push(0);
            assert_eq!(read_request(bytes), None);
        }
        for report in reports() {
            let mut bytes = write_report(&report);
            for cut in 0..bytes.len() {
                assert_eq!(read_report(&bytes[..cut]), None, "{report:?} cut at {cut}");
            }
            bytes.push(0);
            assert_eq!(read_report(&bytes), None);
        }
    }

    #[test]
    fn long_error_is_truncated_at_a_character_boundary() {
        let what = ChildEvent::Unstarted("å".repeat(SENTENCE_MAX).into());
        let report = Report { child: ChildId(1), what, pipes: Vec::new() };
        let Some(Report { what: ChildEvent::Unstarted(sentence), .. }) = read_report(&write_report(&report))
        else {
            panic!("the message was not decoded");
        };
        assert_eq!(sentence.len(), SENTENCE_MAX);
    }
}
