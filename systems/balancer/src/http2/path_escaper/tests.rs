use super::*;
use machine::{Instant, Seed};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const END_STREAM: u8 = 0x1;

/// The path `/?q="a"` with a static name and Huffman coding, and the field that replaces it.
const QUOTED: &[u8] = b"\x04\x87\x63\xfc\xed\x07\xf2\x3f\xe7";
const ESCAPED: &[u8] = b"\x04\x0b/?q=%22a%22";

fn frame(kind: u8, flags: u8, parts: &[&[u8]]) -> Vec<u8> {
    let payload = parts.concat();
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], &payload].concat()
}

fn headers(parts: &[&[u8]]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | END_STREAM, parts)
}

fn path_field(path: &str) -> Vec<u8> {
    let mut field = vec![0x04];
    hpack::write_literal(&mut field, path.as_bytes());
    field
}

/// Delivers `pieces` as the runtime does, to a reader that takes up to `appetite()` bytes at a time. Returns the bytes that
/// the reader took, followed by the input that was held back.
fn run(pieces: &[&[u8]], mut appetite: impl FnMut() -> usize) -> Vec<u8> {
    let mut escaper = PathEscaper::new();
    let mut buffer = Vec::new();
    let mut output = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        let mut is_blocked = true;
        while is_blocked {
            let mut input = Input::lent(&buffer, Instant::default(), None);
            is_blocked = !escaper.feed(&mut input, |bytes| {
                let count = bytes.len().min(appetite());
                output.extend_from_slice(&bytes[..count]);
                count
            });
            buffer = input.bytes().to_vec();
        }
    }
    [output, buffer].concat()
}

#[track_caller]
fn check(input: &[u8], expected: &[u8]) {
    assert_eq!(run(&[PREFACE, input], || usize::MAX), [PREFACE, expected].concat());
}

#[test]
fn escapes_exactly_the_characters_that_the_http_crate_refuses() {
    for start in ["/a", "/a?b"] {
        for byte in b'!'..=b'~' {
            let path = format!("{start}{}", char::from(byte));
            let is_valid = path.parse::<http::uri::PathAndQuery>().is_ok();
            let expected = if is_valid { path.clone() } else { format!("{start}%{byte:02X}") };
            check(&headers(&[&path_field(&path)]), &headers(&[&path_field(&expected)]));
        }
    }
}

#[test]
fn finds_the_path_under_each_name_and_after_other_fields() {
    // These are two size updates, two indexed fields, and an authority that enters the dynamic table.
    let before = b"\x20\x3f\xe1\x1f\x82\xbe\x41\x03<a>";
    let after = b"\x0f\x04\x03<b>";
    for name in [b"\x04".as_slice(), b"\x05", b"\x14", b"\x00\x05:path", b"\x10\x84\xb9\x58\xd3\x3f"] {
        check(
            &headers(&[before, name, &QUOTED[1..], after]),
            &headers(&[before, name, &ESCAPED[1..], after]),
        );
    }
}

#[test]
fn keeps_the_priority_and_drops_the_padding() {
    let priority = b"\x80\0\0\0\x04";
    let input = frame(HEADERS, PADDED | PRIORITY, &[b"\x02", priority, QUOTED, b"\0\0"]);
    check(&input, &frame(HEADERS, PRIORITY, &[priority, ESCAPED]));
}

#[test]
fn splits_a_block_that_outgrows_its_frame() {
    let rest = vec![0x90; PAYLOAD_MAX - QUOTED.len()];
    let block = [ESCAPED, &rest].concat();
    let (first, second) = block.split_at(PAYLOAD_MAX);
    for end in [0, END_HEADERS] {
        let expected = [frame(HEADERS, END_STREAM, &[first]), frame(CONTINUATION, end, &[second])];
        check(&frame(HEADERS, END_STREAM | end, &[QUOTED, &rest]), &expected.concat());
    }
}

#[test]
fn leaves_other_frames_unchanged() {
    for input in [
        frame(DATA, 0, &[&headers(&[QUOTED])]),
        frame(CONTINUATION, END_HEADERS, &[QUOTED]),
        // This path enters the dynamic table.
        headers(&[b"\x44", &QUOTED[1..]]),
        headers(&[b"\x00\x04:pat", &QUOTED[1..]]),
        headers(&[b"\x00\x06:paths", &QUOTED[1..]]),
        headers(&[&QUOTED[..QUOTED.len() - 1]]),
        // The path `/?"` has a zero in its padding.
        headers(&[b"\x04\x84\x63\xfc\xfe\x7e"]),
        headers(&[QUOTED, &[0x90; PAYLOAD_MAX]]),
        frame(HEADERS, PADDED, &[b"\xff", QUOTED]),
        frame(HEADERS, PADDED, &[]),
        frame(HEADERS, PRIORITY, &[b"\0"]),
    ] {
        check(&input, &input);
    }
}

#[test]
fn passes_ordinary_frames_in_place_without_waiting_for_the_end_of_a_body() {
    let bytes = [PREFACE, &headers(&[&path_field("/?q=a")]), &frame(DATA, 0, &[b"body"])[..10]].concat();
    let mut reads = Vec::new();
    PathEscaper::new().feed(&mut Input::lent(&bytes, Instant::default(), None), |read| {
        reads.push(read.as_ptr_range());
        read.len()
    });
    assert_eq!(reads, [bytes.as_ptr_range()]);
}

#[test]
fn the_output_does_not_depend_on_splits_or_partial_reads() {
    let connection = |path| {
        let request = headers(&[b"\x82\x86", path, b"\x90"]);
        [PREFACE, &request, &request, &frame(DATA, 0, &[QUOTED]), &headers(&[b"\x84"]), &request].concat()
    };
    for seed in 0..60 {
        let mut rng = Seed::new(seed).stream("input");
        let mut input = connection(QUOTED);
        let mut expected = connection(ESCAPED);
        // Most seeds damage the input.
        for _ in 0..seed % 4 {
            let position = rng.below(input.len() as u64) as usize;
            input[position] = rng.below(256) as u8;
            expected = run(&[&input], || usize::MAX);
        }
        for position in 0..=input.len() {
            let output = run(&[&input[..position], &input[position..]], || rng.below(30) as usize);
            assert_eq!(output, expected, "seed {seed}, split at {position}");
        }
    }
}
