//! Tests which trailers a proxy forwards.

use wire::http::trailers;

#[test]
fn header_only_fields_are_dropped_from_trailers() {
    for (lines, expected) in [
        ("", ""),
        ("Digest: a\r\nServer-Timing:b\r\n", "Digest: a\r\nServer-Timing:b\r\n"),
        (
            "grpc-status: 0\r\nX-Check: a:b, c\r\nETag: \"d\"\r\n",
            "grpc-status: 0\r\nX-Check: a:b, c\r\nETag: \"d\"\r\n",
        ),
        ("A: 1\r\nContent-Length: 5\r\nB: 2\r\n", "A: 1\r\nB: 2\r\n"),
        ("TRANSFER-ENCODING: chunked\r\ntrailer: a\r\nConnection: a\r\n", ""),
        ("Host: a\r\nForwarded: for=a\r\nX-Forwarded-For: a\r\nx-forwarded-proto: https\r\n", ""),
        ("Content_Length: 5\r\nx_forwarded_for: a\r\nX_Real-IP: a\r\nVIA: a\r\n", ""),
        ("Authorization: a\r\nCookie: a=b\r\nSet-Cookie: a=b\r\n", ""),
        ("Content-Type: a/b\r\nContent-Encoding: gzip\r\nCache-Control: no-store\r\n", ""),
        ("Hosts: a\r\nX-Forwarded: b\r\nX: Host: c\r\n", "Hosts: a\r\nX-Forwarded: b\r\nX: Host: c\r\n"),
    ] {
        let mut passed = b"0\r\n".to_vec();
        trailers::pass(&mut passed, lines.as_bytes());
        assert_eq!(String::from_utf8_lossy(&passed), format!("0\r\n{expected}"), "{lines:?}");
    }
}
