//! Tests that frames round-trip, that truncated frames are reported as incomplete, and that invalid frames are
//! rejected.

use super::*;
use crate::restrictions::restrictions_of;
use std::assert_matches;

const TASK: Uuid = Uuid(u128::from_be_bytes([7; 16]));
const SESSION: Session = Session(u64::MAX - 1);

const PIECE: DataPiece<'static> = DataPiece { id: [3; 32], length: 9, offset: 4, bytes: b"bytes" };

fn registration() -> Registration<'static> {
    Registration {
        version: VERSION,
        worker: Uuid(3),
        mode: WorkerMode::Pull,
        slots: 4,
        window: 64,
        pid: 4711,
        python: "3.11.7",
        dill: "0.3.8",
        token: "",
        restrictions: 1 << 6 | 1 << 2,
        remarks: "own-user: not started as root",
    }
}

fn tasks() -> Vec<Task<'static>> {
    let first = Task {
        id: TASK,
        attempt: 1,
        function: Uuid(9),
        timeout: Duration::from_millis(60_000),
        code: Some(b"a function"),
        payload: b"arguments",
        data: &[],
        reads_data: false,
        retried: None,
    };
    let second = Task { id: Uuid(8), attempt: 3, timeout: Duration::ZERO, code: None, payload: b"", ..first };
    vec![
        first,
        second,
        Task { data: &[[1; 32], [2; 32]], reads_data: true, retried: Some(u16::MAX), ..first },
    ]
}

fn reports() -> Vec<Report<'static>> {
    let with = |end| Report {
        task: TASK,
        attempt: 2,
        queued_us: 40,
        run_us: u64::MAX,
        end,
        printed: b"hi\n",
        traceback: "",
        data: &[],
    };
    vec![
        Report { data: &[[1; 32]], ..with(AttemptEnd::Completed(b"value")) },
        Report { traceback: "line 1", ..with(AttemptEnd::Completed(b"value")) },
        with(AttemptEnd::Completed(b"value")),
        with(AttemptEnd::Failed {
            kind: FailureKind::Raised,
            message: "ValueError: å",
            exception: b"exception",
        }),
        with(AttemptEnd::Returned { reason: ReturnReason::SlotLost, message: "" }),
    ]
}

fn frame_of_tasks(tasks: &[Task<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut frame = TaskFrame::begin(&mut bytes);
    tasks.iter().for_each(|task| frame.push(task));
    frame.end();
    bytes
}

fn frame_of_reports(reports: &[Report<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut frame = ReportFrame::begin(&mut bytes, SESSION);
    reports.iter().for_each(|report| frame.push(report));
    frame.end();
    bytes
}

fn frame_of_data(piece: &DataPiece<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_data_head(&mut bytes, piece);
    bytes.extend_from_slice(piece.bytes);
    bytes
}

fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes);
    bytes
}

/// One frame of each kind and variant.
fn frames() -> Vec<Vec<u8>> {
    vec![
        written(|into| write_registration(into, &registration())),
        written(|into| write_request(into, 17)),
        frame_of_tasks(&tasks()),
        frame_of_tasks(&[]),
        written(write_no_task),
        frame_of_reports(&reports()),
        written(|into| write_welcome(into, Duration::from_millis(500), SESSION, VERSION)),
        written(|into| write_refusal(into, "no such token")),
        written(|into| write_reports_ack(into, &[(TASK, 1), (TASK, 2)])),
        written(|into| write_heartbeat(into, Heartbeat { running: 1, waiting: 2, is_leaving: true })),
        written(|into| write_cancel(into, TASK, 5)),
        written(|into| write_welcome(into, Duration::from_millis(500), SESSION, APP_VERSION)),
        frame_of_data(&PIECE),
    ]
}

fn whole(bytes: &[u8]) -> Frame<'_> {
    match read_frame(bytes) {
        Outcome::Done { value, used } if used == bytes.len() => value,
        other => panic!("{other:?}"),
    }
}

#[test]
fn frames_round_trip() {
    let written = frames();
    let frames: Vec<Frame<'_>> = written.iter().map(|bytes| whole(bytes)).collect();
    assert_eq!(frames[0], Frame::Registration(registration()));
    assert_eq!(restrictions_of(registration().restrictions), ["memory", "no-network"]);
    assert_eq!(frames[1], Frame::RequestTask { more: 17 });
    let Frame::NewTask(read_tasks) = frames[2].clone() else { panic!("{:?}", frames[2]) };
    assert_eq!(read_tasks.collect::<Vec<_>>(), tasks());
    let Frame::NewTask(mut none) = frames[3].clone() else { panic!("{:?}", frames[3]) };
    assert_eq!(none.next(), None);
    assert_eq!(frames[4], Frame::NoTask);
    let Frame::ResultReady { session, reports: read_reports } = frames[5].clone() else {
        panic!("{:?}", frames[5])
    };
    assert_eq!(session, SESSION);
    assert_eq!(read_reports.collect::<Vec<_>>(), reports());
    let welcome = |version| Ack::Welcome { heartbeat: Duration::from_millis(500), session: SESSION, version };
    assert_eq!(frames[6], Frame::Ack(welcome(VERSION)));
    assert_eq!(frames[7], Frame::Ack(Ack::Refused("no such token")));
    let Frame::Ack(Ack::Reports(reports)) = frames[8].clone() else { panic!("{:?}", frames[8]) };
    assert_eq!(reports.collect::<Vec<_>>(), [(TASK, 1), (TASK, 2)]);
    assert_eq!(frames[9], Frame::Heartbeat(Heartbeat { running: 1, waiting: 2, is_leaving: true }));
    assert_eq!(frames[10], Frame::Cancel(TASK, 5));
    assert_eq!(frames[11], Frame::Ack(welcome(APP_VERSION)));
    assert_eq!(frames[12], Frame::Data(PIECE));
}

#[test]
fn truncated_frame_is_incomplete() {
    for bytes in frames() {
        for cut in 0..bytes.len() {
            match read_frame(&bytes[..cut]) {
                Outcome::Partial { need } => {
                    assert!(cut < need && need <= bytes.len(), "cut at {cut}: {need}")
                }
                other => panic!("cut at {cut}: {other:?}"),
            }
        }
        let twice = [&bytes[..], &bytes[..]].concat();
        assert_matches!(read_frame(&twice), Outcome::Done { used, .. } if used == bytes.len());
    }
}

#[test]
fn body_with_wrong_length_is_rejected() {
    for bytes in frames() {
        for length in HEADER..bytes.len() {
            let mut shortened = bytes[..length].to_vec();
            shortened[..4].copy_from_slice(&((length - HEADER) as u32).to_le_bytes());
            match read_frame(&shortened) {
                Outcome::Fault(why) if why.starts_with("a frame is malformed") => {}
                // Lists end where their body ends.
                Outcome::Done { value: Frame::NewTask(_) | Frame::ResultReady { .. }, .. } => {}
                Outcome::Done { value: Frame::Ack(Ack::Reports(_)), .. } => {}
                // A shorter piece of data is also valid.
                Outcome::Done { value: Frame::Data(piece), .. } if !piece.bytes.is_empty() => {}
                other => panic!("{length} of {}: {other:?}", bytes.len()),
            }
        }
        let mut lengthened = [&bytes[..], &[0]].concat();
        lengthened[..4].copy_from_slice(&((bytes.len() + 1 - HEADER) as u32).to_le_bytes());
        assert_matches!(read_frame(&lengthened), Outcome::Fault(_), "{bytes:?}");
    }
}

#[test]
fn invalid_frames_are_refused_with_a_reason() {
    let check = |bytes: &[u8], words: &str| match read_frame(bytes) {
        Outcome::Fault(why) => assert!(why.contains(words), "{why}"),
        other => panic!("{other:?}"),
    };
    check(&[0, 0, 0, 0, 18, 0, 0, 0], "its kind is unknown");
    check(&[0, 0, 0, 0, 0, 0, 0, 0], "malformed header");
    check(&[0, 0, 0, 0, 4, 1, 0, 0], "malformed header");
    check(&[255, 255, 255, 255, 3, 0, 0, 0], "over the limit");
    check(&[0, 0, 5, 0, 9, 0, 0, 0], "over the limit");
    check(&frame_of_data(&DataPiece { offset: u64::MAX, ..PIECE }), "invalid length");
    let many = vec![Task { code: None, payload: b"", ..tasks()[0] }; ITEMS_MAX + 1];
    check(&frame_of_tasks(&many), "too many");
    let many = vec![Report { end: AttemptEnd::Completed(b""), printed: b"", ..reports()[0] }; ITEMS_MAX + 1];
    check(&frame_of_reports(&many), "too many");
    let idle = Registration { slots: 0, ..registration() };
    check(&written(|into| write_registration(into, &idle)), "has no slots");
    let without_hash = |mut frame: Vec<u8>| {
        let end = frame.len() - 32;
        frame.truncate(end);
        frame[end - 2..].fill(0);
        frame[..4].copy_from_slice(&((end - HEADER) as u32).to_le_bytes());
        frame
    };
    let task = Task { data: &[[7; 32]], ..tasks()[0] };
    check(&without_hash(frame_of_tasks(&[task])), "lists no data IDs");
    let report = Report { traceback: "", data: &[[7; 32]], ..reports()[0] };
    check(&without_hash(frame_of_reports(&[report])), "has neither");
}

#[test]
fn registration_has_one_bit_for_each_version() {
    for (version, bits) in (1..).zip([0_u16, 0x8000, 0xc000, 0xe000, 0xf000, 0xf800]) {
        let registration = Registration { version, restrictions: 1, remarks: "", ..registration() };
        let bytes = written(|into| write_registration(into, &registration));
        assert!(bytes.ends_with([(bits | 1).to_le_bytes(), [0; 2]].as_flattened()), "{version}");
        assert_eq!(whole(&bytes), Frame::Registration(registration));
    }
}

#[test]
fn encoding_of_tasks_and_reports_is_unchanged() {
    let report = Report { end: AttemptEnd::Completed(b"value"), traceback: "", data: &[], ..reports()[0] };
    assert!(frame_of_reports(&[report]).ends_with(b"\0\x05\0\0\0value\x03\0\0\0hi\n"));
    assert!(frame_of_tasks(&tasks()[..1]).ends_with(b"\x01\x0a\0\0\0a function\x09\0\0\0arguments"));
    let retried = Task { retried: Some(2), ..tasks()[1] };
    assert!(frame_of_tasks(&[retried]).ends_with(b"\x08\x02\0\0\0\0\0"));
}

#[test]
fn reassembles_frame_from_parts_of_any_size() {
    for bytes in frames().iter().take(12) {
        for length in 1..=bytes.len() {
            let mut parts = FrameParts::default();
            let found: Vec<_> =
                bytes.chunks(length).map(|part| parts.add(part).expect("the part should be valid")).collect();
            let (last, others) = found.split_last().expect("there should be at least one part");
            assert!(others.iter().all(Option::is_none), "cut at {length}");
            let last = last.as_deref().expect("the last part should complete the frame");
            assert_eq!(read_whole(last), Ok(whole(bytes)), "cut at {length}");
        }
        assert!(FrameParts::default().add(&[&bytes[..], &[0]].concat()).is_err());
    }
}

#[test]
fn rejects_nested_parts() {
    let mut part = written(|into| write_part_head(into, b"abc"));
    part.extend_from_slice(b"abc");
    assert_eq!(whole(&part), Frame::Part(b"abc"));
    assert!(read_whole(&part).is_err() && read_whole(&frame_of_data(&PIECE)).is_err());
}

#[test]
fn many_acknowledgements_take_several_frames() {
    let all: Vec<(Uuid, u32)> = (0..ITEMS_MAX as u32 + 1).map(|attempt| (TASK, attempt)).collect();
    let bytes = written(|into| write_reports_ack(into, &all));
    let (mut at, mut found) = (0, Vec::new());
    while at < bytes.len() {
        let Outcome::Done { value: Frame::Ack(Ack::Reports(reports)), used } = read_frame(&bytes[at..])
        else {
            panic!("at {at}")
        };
        found.extend(reports);
        at += used;
    }
    assert_eq!(found, all);
}

#[test]
fn only_an_opening_of_this_protocol_is_accepted() {
    let ours = written(write_opening);
    assert_eq!(read_opening(&ours), Outcome::Done { value: OPENING_VERSION, used: OPENING });
    for cut in 0..OPENING {
        assert_eq!(read_opening(&ours[..cut]), Outcome::Partial { need: OPENING }, "cut at {cut}");
    }
    let check = |bytes: &[u8], words: &str| match read_opening(bytes) {
        Outcome::Fault(why) => assert!(why.contains(words), "{why}"),
        other => panic!("{other:?}"),
    };
    check(b"GET / HTTP/1.1", "is not faas");
    check(b"G", "is not faas");
    check(b"RWFW\x02\x00\x00\x00", "uses protocol version 2");
    check(b"RWFW\x01\x00\x01\x00", "is not faas");
}

#[test]
fn id_is_encoded_in_uuid_byte_order() {
    let bytes = *b"\x00\x11\x22\x33\x44\x55\x66\x77\x88\x99\xaa\xbb\xcc\xdd\xee\xff";
    let id = Uuid(u128::from_be_bytes(bytes));
    assert_eq!(id.to_string(), "00112233-4455-6677-8899-aabbccddeeff");
    assert_eq!(written(|into| write_cancel(into, id, 1))[HEADER..HEADER + 16], bytes);
}

#[test]
fn extensions_round_trip_and_reject_trailing_bytes() {
    let attempt = (Uuid(7), 2);
    let long_value = "é".repeat(TEXT_MAX);
    for frame in [
        Extension::Held(vec![attempt, (Uuid(8), 1)]),
        Extension::Join { labels: Vec::new() },
        Extension::Join { labels: vec!["gpu", "größe"] },
        Extension::Resumed { attempt, is_granted: true },
        Extension::Environment(vec![("EMPTY", ""), ("LONG", &long_value)]),
        Extension::Inputs { attempt, first: 5, inputs: vec![(b"value", &[]), (b"", &[[1; 32], [2; 32]])] },
    ] {
        let mut bytes = frame.to_bytes();
        assert_eq!(read_frame(&bytes), Outcome::Done { value: Frame::Extension(frame), used: bytes.len() });
        bytes[0] += 1;
        bytes.push(0);
        assert_matches!(read_frame(&bytes), Outcome::Fault(_));
    }
}
