//! Minimal HTTP helpers for simulated clients.

pub(crate) fn request(method: &str, path: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}")
        .into_bytes()
}

/// Status and body of each complete response.
pub(crate) fn responses(received: &[u8]) -> Vec<(u16, String)> {
    let received = String::from_utf8_lossy(received);
    let (mut rest, mut found) = (&*received, Vec::new());
    while let Some((head, after)) = rest.split_once("\r\n\r\n") {
        let length =
            head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let length: usize = length.unwrap_or(0);
        if after.len() < length {
            break;
        }
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        found.push((status, after[..length].to_owned()));
        rest = &after[length..];
    }
    found
}

/// Returns the value of a string field in a flat JSON object.
pub(crate) fn field(body: &str, name: &str) -> Option<String> {
    let (_, after) = body.split_once(&format!("\"{name}\":\""))?;
    after.split('"').next().map(str::to_owned)
}
