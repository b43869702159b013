//! Reads the request bodies and URLs that are given with `--body`, `--body-file` and `--urls`.

use super::http_headers::Headers;
use super::http_url::{Site, parse_authority, request_target};
use crate::options::HttpArgs;
use crate::options::text_file::{check_decoded, decode_text, is_binary, read_bytes, read_text_with_comments};
use encoding_rs::UTF_8;
use std::path::Path;

/// The methods that the lists of other tools put after a URL, as in siege's `URL POST body`.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// Returns the request bodies, which are used in rotation. The list is empty if requests have no body.
pub(super) fn read_bodies(args: &HttpArgs, headers: &Headers) -> Result<Vec<Vec<u8>>, String> {
    if let Some(file) = &args.body_file {
        let lines = read_bytes(file).and_then(|bytes| body_lines(&bytes));
        return lines.map_err(|why| format!("--body-file {}: {why}", file.display()));
    }
    let Some(body) = &args.body else { return Ok(Vec::new()) };
    let Some(file) = body.strip_prefix('@') else { return Ok(vec![body.clone().into_bytes()]) };
    let content_type = headers.value("Content-Type").unwrap_or_default();
    let body = read_bytes(Path::new(file)).and_then(|bytes| whole_body(bytes, content_type));
    Ok(vec![body.map_err(|why| format!("--body @{file}: {why}"))?])
}

fn body_lines(bytes: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let text = decode_text(bytes).map_err(|why| format!("{why}, or send it whole with --body @FILE"))?;
    let lines = text.lines().filter(|line| !line.trim_ascii().is_empty());
    let lines: Vec<_> = lines.map(Vec::from).collect();
    if lines.is_empty() { Err("the file is empty".to_owned()) } else { Ok(lines) }
}

/// Converts the contents of a file to a single request body. Line ends are kept, because multipart bodies depend on
/// them.
///
/// Some editors automatically add a byte order mark, but most servers reject text that has one. A UTF-8 byte order mark is therefore
/// removed. UTF-16 is refused rather than converted to UTF-8. The text may declare its own encoding, as XML does, and a conversion would
/// make that declaration wrong. Neither rule applies if `content_type` specifies UTF-16 or binary data.
fn whole_body(bytes: Vec<u8>, content_type: &str) -> Result<Vec<u8>, String> {
    let content_type = content_type.to_ascii_lowercase();
    if content_type.contains("utf-16") || content_type.contains("application/octet-stream") {
        return Ok(bytes);
    }
    let (text, encoding, has_errors) = UTF_8.decode(&bytes);
    if has_errors || is_binary(text.as_bytes()) {
        return Ok(bytes);
    }
    if encoding == UTF_8 {
        return Ok(text.into_owned().into_bytes());
    }
    // A binary file can happen to be valid UTF-16, but it rarely decodes to ASCII characters. Treat the file as text only if the decoded
    // result contains some ASCII.
    if text.bytes().any(|byte| byte.is_ascii()) {
        return Err("the file is UTF-16 text, which few servers accept: save it as UTF-8, or send it unchanged with a \
                    Content-Type header that has charset=utf-16 or is application/octet-stream"
            .to_owned());
    }
    Ok(bytes)
}

/// Returns the weight and the encoded request target of each line of the file.
pub(super) fn read_urls(file: &Path, site: &Site) -> Result<Vec<(u32, String)>, String> {
    let urls = read_text_with_comments(file).and_then(|text| parse_urls(&text, site));
    urls.map_err(|why| format!("--urls {}: {why}", file.display()))
}

fn parse_urls(text: &str, site: &Site) -> Result<Vec<(u32, String)>, String> {
    let mut urls = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        // A `#` begins a comment or a fragment, and neither is sent.
        let line = line.split('#').next().unwrap_or_default().trim();
        check_decoded(line, number)?;
        if !line.is_empty() {
            urls.push(parse_url_line(line, site).map_err(|why| format!("line {number}: {why}"))?);
        }
    }
    match urls.iter().any(|(weight, _)| *weight > 0) {
        true => Ok(urls),
        false => Err("the file has no URL with a weight above 0".to_owned()),
    }
}

fn parse_url_line(line: &str, site: &Site) -> Result<(u32, String), String> {
    let weighted = line.split_once(char::is_whitespace);
    let weighted = weighted.and_then(|(weight, url)| Some((weight.parse().ok()?, url.trim_start())));
    let (weight, url) = weighted.unwrap_or((1, line));
    let path = match url.split_once("://") {
        _ if url.starts_with('/') => url,
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(site.scheme()) => {
            let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            if host.contains('@') {
                return Err("give the user and the password in the target, not in this file".to_owned());
            }
            if site.host_for(&parse_authority(site.scheme(), host)?, site.first_host()).is_none() {
                let target = site.default_host();
                return Err(format!(
                    "{host} is neither the target, {target}, nor the name in its Host header"
                ));
            }
            path
        }
        _ => {
            return Err(
                "write a path or an http:// URL, optionally after an integer weight: 3 /cart".to_owned()
            );
        }
    };
    check_single_url(url)?;
    Ok((weight, request_target(path)?))
}

/// Fails if the URL is followed by a method, an HTTP version or another URL. A URL may contain spaces, so these words would otherwise be
/// requested as a part of its path.
fn check_single_url(url: &str) -> Result<(), String> {
    for word in url.split_whitespace().skip(1) {
        // In siege's lists, `<FILE` may follow the method without a space.
        let method = word.split('<').next().unwrap_or_default();
        let problem = if METHODS.contains(&method) {
            format!(
                "a line cannot set the method {method} or a body: use --method and --body, which apply to all URLs"
            )
        } else if ["HTTP/", "http://", "https://"].iter().any(|prefix| word.starts_with(prefix)) {
            "the URL is followed by an HTTP version or another URL: write one URL on each line".to_owned()
        } else {
            continue;
        };
        return Err(format!("{problem}. If the space belongs to the URL, write it as %20"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_weights_and_belong_to_the_target() {
        let site = Site::new("http", "h:1", ([127, 0, 0, 1], 1).into(), Some("shop.test")).unwrap();
        let text = "# ours\n/\n3\t/cart?a=b # often\n2 HTTP://H:1\n/ä ö\nhttp://shop.test/{key}#top\n";
        let expected = [(1, "/"), (3, "/cart?a=b"), (2, "/"), (1, "/%C3%A4%20%C3%B6"), (1, "/{key}")];
        assert_eq!(
            parse_urls(text, &site).unwrap(),
            expected.map(|(weight, path)| (weight, path.to_owned()))
        );
        for wrong in
            ["", "0 /", "x /", "cart", "http://other/", "http://h:12/", "https://h:1/", "http://a@h:1/"]
        {
            assert!(parse_urls(wrong, &site).is_err(), "{wrong}");
        }
    }

    #[test]
    fn lines_that_are_more_than_a_url_are_refused() {
        let site = Site::new("http", "h:1", ([127, 0, 0, 1], 1).into(), None).unwrap();
        for (line, expected) in [
            ("http://h:1/cart POST item=7&count=2", "line 2: a line cannot set the method POST"),
            ("3 /a b\tPUT<body.json", "line 2: a line cannot set the method PUT"),
            ("http://h:1/cart DELETE", "line 2: a line cannot set the method DELETE"),
            ("/cart HTTP/1.1", "line 2: the URL is followed by"),
            ("http://h:1/a http://h:1/b", "line 2: the URL is followed by"),
            ("/caf\u{fffd}", "line 2 is not valid UTF-8"),
        ] {
            let error = parse_urls(&format!("/\n{line}"), &site).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
        for line in ["/how to get there", "/a%20POST", "/POST?to=http://h/", "/ # POST caf\u{fffd}"] {
            assert!(parse_urls(line, &site).is_ok(), "{line}");
        }
    }

    #[test]
    fn each_line_of_a_body_file_is_a_body() {
        for bytes in [&b"a\rb\r"[..], b"\xef\xbb\xbfa\r\n \r\nb", b"\xff\xfea\0\r\0\n\0b\0"] {
            assert_eq!(body_lines(bytes).unwrap(), [b"a", b"b"]);
        }
        assert!(body_lines(b"caf\xe9\n").unwrap_err().starts_with("line 1 is not valid UTF-8"));
        assert!(body_lines(b"a\0\n\0").unwrap_err().contains("UTF-16"));
    }

    #[test]
    fn a_whole_body_is_unchanged_unless_it_is_text_with_a_byte_order_mark() {
        let (utf8, utf16) = (b"\xef\xbb\xbf{}\r\n", b"\xff\xfe{\0}\0");
        assert_eq!(whole_body(utf8.to_vec(), "application/json").unwrap(), b"{}\r\n");
        assert!(whole_body(utf16.to_vec(), "application/json").unwrap_err().contains("UTF-16"));
        for (bytes, content_type) in [
            (&utf16[..], "text/xml; charset=UTF-16"),
            (utf8, "application/octet-stream"),
            (b"a\rb\r\n", ""),
            (b"\xff\xfe\0\x01\r\n", ""),
            (b"\xef\xbb\xbf\0\r\n", ""),
        ] {
            assert_eq!(whole_body(bytes.to_vec(), content_type).unwrap(), bytes);
        }
    }
}
