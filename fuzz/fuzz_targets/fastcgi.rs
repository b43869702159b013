//! Fuzzes the decoder of FastCGI responses. Its result must not depend on how the input is split.
#![no_main]

use wire::fastcgi::{DecodeError, Decoded, ResponseDecoder};

fn decode(stream: &[u8], piece_bytes: usize) -> Result<Decoded, DecodeError> {
    let (mut decoder, mut decoded) = (ResponseDecoder::default(), Decoded::default());
    stream.chunks(piece_bytes).try_for_each(|piece| decoder.decode(piece, &mut decoded)).map(|()| decoded)
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // The input is also tried as a script's output, because random bytes are rarely valid records.
    let [.., high, low] = bytes.len().to_be_bytes();
    let wrapped = [&[1, 6, 0, 1, high, low, 0, 0], bytes, &[1, 3, 0, 1, 0, 8, 0, 0], &[0; 8]].concat();
    for stream in [bytes, &wrapped] {
        let whole = decode(stream, usize::MAX);
        assert_eq!(whole, decode(stream, 1));
        assert_eq!(whole, decode(stream, 13));
        if let Ok(Decoded { http, is_complete, .. }) = whole {
            assert!(http.starts_with(b"HTTP/1.1 ") || (http.is_empty() && !is_complete));
        }
    }
});
