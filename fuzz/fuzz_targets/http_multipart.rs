//! Fuzzes the parser of multipart forms. Writing the parts of an accepted form must give a form with the same parts.
#![no_main]

use wire::http::multipart::parse;

const MEDIA: &str = "multipart/form-data; boundary=b";

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = parse(&String::from_utf8_lossy(bytes), b"--b--");
    let Ok(parts) = parse(MEDIA, bytes) else { return };
    let mut form = Vec::new();
    let mut written = Vec::new();
    for part in &parts {
        // The end of a name with a quote depends on the rest of its header, which is not written again.
        if part.file_name.into_iter().chain([part.name]).any(|name| name.contains('"')) {
            continue;
        }
        written.push(*part);
        let quoted = |text: &str| format!("\"{text}\"");
        let file_name = part.file_name.map(|name| format!("; filename={}", quoted(name))).unwrap_or_default();
        let media = part.media.map(|media| format!("\r\nContent-Type: {media}")).unwrap_or_default();
        let name = quoted(part.name);
        form.extend(
            format!("--b\r\nContent-Disposition: form-data; name={name}{file_name}{media}\r\n\r\n").bytes(),
        );
        form.extend([part.bytes, b"\r\n"].concat());
    }
    form.extend(b"--b--");
    assert_eq!(parse(MEDIA, &form), Ok(written));
});
