//! The requests sent to an HTTP server, and the expectations for their responses. A request consists of two parts. The head has the request
//! line and the headers, and each URL has its own head. The body includes the framing that declares its length. Heads and bodies are
//! templates that are built before the run.

use super::http_headers::Headers;
use super::http_redirect::next_request;
use super::http_url::Site;
use super::http2_request::convert;
use super::keys::write_key;
use super::template::Template;
use super::values::scramble;
use crate::options::redacted_requests;
use crate::options::text_file::is_binary;
use wire::http::{Asked, HeadWriter, Method};

/// The maximum total size of all heads and bodies.
const REQUEST_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HttpRequest {
    /// One head per URL, without the final empty line.
    heads: Vec<Template>,
    /// The cumulative weights of the URLs.
    weights: Vec<u64>,
    /// Each body, preceded by its length header and the empty line. Requests use them in turn.
    bodies: Vec<Template>,
    site: Site,
    follows_redirects: bool,
    /// Whether a request whose response was lost may be sent again.
    pub(crate) is_idempotent: bool,
    /// The properties of the request that the response parser needs.
    pub(crate) asked: Asked,
    /// The first and the last status that count as success.
    pub(crate) statuses: (u16, u16),
    /// Bytes that each response body must contain. If this is empty, any body is accepted.
    pub(crate) body_contains: Vec<u8>,
    /// Whether compressed response bodies are decompressed and checked.
    pub(crate) decompresses: bool,
    pub(crate) is_http2: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpOptions {
    pub(super) method: String,
    pub(super) site: Site,
    /// The weight and the encoded request target of each URL. There is at least one.
    pub(super) paths: Vec<(u32, String)>,
    pub(super) headers: Headers,
    pub(super) bodies: Vec<Vec<u8>>,
    pub(super) follows_redirects: bool,
    pub(super) statuses: (u16, u16),
    pub(super) body_contains: Option<String>,
    pub(super) is_compressed: bool,
    pub(super) is_http2: bool,
}

impl HttpRequest {
    pub(super) fn new(options: &HttpOptions, key_size: usize) -> Result<Self, String> {
        let method = Method::of(&options.method);
        check_method(method)?;
        let headers = options.headers.clone().with_default("Host", options.site.default_host()).lines();
        let (mut heads, mut weights, mut sum) = (Vec::new(), Vec::new(), 0);
        for (weight, path) in &options.paths {
            heads.push(Template::new(format!("{} {path} HTTP/1.1\r\n{headers}", options.method).as_bytes()));
            sum += u64::from(*weight);
            weights.push(sum);
        }
        let framed = |body| frame_body(body, options, key_size);
        let bodies = match &options.bodies[..] {
            [] => vec![framed(None)?],
            all => all.iter().map(|body| framed(Some(body))).collect::<Result<_, _>>()?,
        };
        let bytes: usize = heads.iter().chain(&bodies).map(|template| template.len(key_size)).sum();
        if bytes > REQUEST_BYTES_MAX {
            return Err(format!(
                "the requests total {bytes} bytes, which exceeds the limit of {REQUEST_BYTES_MAX}"
            ));
        }
        if options.is_http2 {
            for head in &heads {
                let mut text = Vec::new();
                head.write(&mut text, b"k");
                text.extend(b"\r\n");
                convert(&options.site, &text).map_err(|why| format!("--http2: {why}"))?;
            }
        }
        Ok(Self {
            is_http2: options.is_http2,
            heads,
            weights,
            bodies,
            site: options.site.clone(),
            follows_redirects: options.follows_redirects,
            is_idempotent: method.is_idempotent(),
            asked: Asked::of(method, false),
            statuses: options.statuses,
            body_contains: options.body_contains.clone().unwrap_or_default().into_bytes(),
            decompresses: options.is_compressed || options.body_contains.is_some(),
        })
    }

    /// Appends a request to `into`. `number` is the operation's number, which selects the URL and the body.
    #[inline]
    pub(crate) fn write(&self, into: &mut Vec<u8>, key: &[u8], number: u64) {
        self.head(number).write(into, key);
        let body = match &self.bodies[..] {
            [only] => only,
            all => &all[(number.saturating_sub(1) % all.len() as u64) as usize],
        };
        body.write(into, key);
    }

    #[inline]
    fn head(&self, number: u64) -> &Template {
        match &self.heads[..] {
            [only] => only,
            all => {
                let sum = self.weights.last().copied().unwrap_or(1);
                let drawn = scramble(number) % sum;
                &all[self.weights.partition_point(|upto| *upto <= drawn)]
            }
        }
    }

    /// Returns whether a response with this status is a redirect that is to be followed.
    #[inline]
    pub(crate) fn follows(&self, status: u16) -> bool {
        self.follows_redirects && matches!(status, 301 | 302 | 303 | 307 | 308)
    }

    /// Returns the next request to send after the server has answered the request `sent` with a redirect, or the reason why the redirect is
    /// not followed.
    pub(crate) fn redirected(&self, status: u16, location: &[u8], sent: &[u8]) -> Result<Vec<u8>, String> {
        next_request(&self.site, sent, status, location)
    }

    /// Converts a request from [`write`](Self::write) or [`redirected`](Self::redirected) to the head and body of an HTTP/2 request.
    pub(crate) fn to_http2(&self, text: &[u8]) -> Result<(http::Request<()>, bytes::Bytes), String> {
        convert(&self.site, text)
    }

    /// Returns an example request, which uses the first URL, the first body and the first key.
    pub(crate) fn example(&self, key_size: usize) -> String {
        let (mut key, mut text) = (Vec::new(), Vec::new());
        write_key(&mut key, 0, key_size);
        self.heads[0].write(&mut text, &key);
        self.bodies[0].write(&mut text, &key);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Returns the request line of the [example](Self::example) without credentials, and the size of that request in bytes.
    pub(crate) fn summary(&self, key_size: usize) -> (String, usize) {
        let line = redacted_requests(self.example(key_size).lines().next().unwrap_or_default());
        let line = if self.is_http2 { line.replace(" HTTP/1.1", " HTTP/2") } else { line };
        (line, self.heads[0].len(key_size) + self.bodies[0].len(key_size))
    }

    /// Returns the URL weights and every head and body except the first. These bytes go into the hash that identifies a run's
    /// operations, so that two loads get different hashes even if they differ only in later URLs or bodies.
    pub(crate) fn variants(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let others = self.heads.iter().skip(1).chain(self.bodies.iter().skip(1));
        others.for_each(|other| other.write(&mut bytes, b""));
        let mut bytes = redacted_requests(&String::from_utf8_lossy(&bytes)).into_bytes();
        if self.weights.len() > 1 {
            self.weights.iter().for_each(|weight| bytes.extend(weight.to_le_bytes()));
        }
        bytes
    }
}

fn check_method(method: Method<'_>) -> Result<(), String> {
    if method.as_str() == "CONNECT" {
        return Err("--method CONNECT opens a tunnel, which loadgen cannot measure".to_owned());
    }
    let written = HeadWriter::request(&mut Vec::new(), method, "/").map(HeadWriter::end);
    written.map_err(|_| format!("--method {:?} is not a valid HTTP method", method.as_str()))
}

/// Returns the part of a request that follows the user's headers. That part consists of a `Content-Length` header, the empty line and the
/// body. `Content-Length` is left out if the user has given `Content-Length` or `Transfer-Encoding`, or if the request does not need a
/// length.
fn frame_body(body: Option<&[u8]>, options: &HttpOptions, key_size: usize) -> Result<Template, String> {
    // Servers such as IIS answer POST, PUT and PATCH with 411 Length Required if the request has no `Content-Length`.
    let needs_length = body.is_some() || matches!(&*options.method, "POST" | "PUT" | "PATCH");
    let body = body.unwrap_or_default();
    let template = if is_binary(body) { Template::literal } else { Template::new };
    let length = template(body).len(key_size);
    let headers = &options.headers;
    let (before, after) = match (headers.value("Transfer-Encoding"), headers.value("Content-Length")) {
        (Some(coding), None) if coding.eq_ignore_ascii_case("chunked") => match length {
            0 => ("\r\n".to_owned(), "0\r\n\r\n"),
            _ => (format!("\r\n{length:x}\r\n"), "\r\n0\r\n\r\n"),
        },
        (Some(_), _) => {
            return Err("--header: Transfer-Encoding must be chunked, and excludes Content-Length".to_owned());
        }
        (None, Some(given)) if given == length.to_string() => ("\r\n".to_owned(), ""),
        (None, None) if length == 0 && (!needs_length || headers.mentions("Content-Length")) => {
            ("\r\n".to_owned(), "")
        }
        (None, None) if !headers.mentions("Content-Length") => {
            (format!("Content-Length: {length}\r\n\r\n"), "")
        }
        (None, given) => {
            return Err(format!(
                "--header: Content-Length is {:?}, but the body has {length} bytes: leave the header out, and \
                 loadgen sets it",
                given.unwrap_or_default()
            ));
        }
    };
    Ok(template(&[before.as_bytes(), body, after.as_bytes()].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> HttpOptions {
        HttpOptions {
            method: "POST".to_owned(),
            site: Site::new("http", "h:1", ([127, 0, 0, 1], 1).into(), None).unwrap(),
            paths: vec![(1, "/a/{key}?b={key}".to_owned())],
            headers: Headers::parse(&["X-Y: z".to_owned()]).unwrap(),
            bodies: vec![b"<{key}>".to_vec()],
            follows_redirects: true,
            statuses: (200, 299),
            body_contains: Some("ok!".to_owned()),
            is_compressed: false,
            is_http2: false,
        }
    }

    fn written(request: &HttpRequest, number: u64) -> String {
        let mut bytes = Vec::new();
        request.write(&mut bytes, b"k0000", number);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn key_is_substituted_into_the_request_template() {
        let request = HttpRequest::new(&options(), 5).unwrap();
        let expected =
            "POST /a/k0000?b=k0000 HTTP/1.1\r\nHost: h:1\r\nX-Y: z\r\nContent-Length: 7\r\n\r\n<k0000>";
        assert_eq!((request.example(5), written(&request, 9)), (expected.to_owned(), expected.to_owned()));
    }

    #[test]
    fn bodies_are_chosen_round_robin_and_urls_by_weight() {
        let paths = vec![(3, "/often".to_owned()), (1, "/seldom".to_owned()), (0, "/never".to_owned())];
        let bodies = vec![b"one".to_vec(), b"two".to_vec()];
        let request = HttpRequest::new(&HttpOptions { paths, bodies, ..options() }, 5).unwrap();
        let all: Vec<_> = (1..=4_000).map(|number| written(&request, number)).collect();
        assert!(all.iter().step_by(2).all(|one| one.ends_with("Content-Length: 3\r\n\r\none")));
        assert!(all[1].ends_with("two"));
        let often = all.iter().filter(|one| one.starts_with("POST /often ")).count();
        assert!((2_850..3_150).contains(&often), "{often}");
        assert!(!all.iter().any(|one| one.contains("/never")));
    }

    /// Returns the part of the request after the Host header, with `|` for each line end.
    fn framed(method: &str, header: Option<&str>, body: Option<&str>) -> Result<String, String> {
        let options = HttpOptions {
            method: method.to_owned(),
            headers: Headers::parse(header.map(str::to_owned).as_slice())?,
            bodies: body.map(Vec::from).into_iter().collect(),
            ..options()
        };
        let request = written(&HttpRequest::new(&options, 5)?, 1).replace("\r\n", "|");
        Ok(request.split_once("Host: h:1|").unwrap().1.to_owned())
    }

    #[test]
    fn bodies_are_framed_by_method_and_headers() {
        let chunked = Some("Transfer-Encoding: chunked");
        for (method, header, body, expected) in [
            ("GET", None, None, "|"),
            ("DELETE", None, None, "|"),
            ("POST", None, None, "Content-Length: 0||"),
            ("PUT", None, None, "Content-Length: 0||"),
            ("GET", None, Some(""), "Content-Length: 0||"),
            ("POST", Some("Content-Length:"), None, "|"),
            ("POST", Some("content-length: 0"), None, "content-length: 0||"),
            ("POST", Some("Content-Length: 7"), Some("é{key}"), "Content-Length: 7||ék0000"),
            ("POST", None, Some("\0{key}"), "Content-Length: 6||\0{key}"),
            ("POST", chunked, Some("{key}{key}"), "Transfer-Encoding: chunked||a|k0000k0000|0||"),
            ("POST", chunked, None, "Transfer-Encoding: chunked||0||"),
        ] {
            assert_eq!(framed(method, header, body).as_deref(), Ok(expected), "{method} {header:?} {body:?}");
        }
    }

    #[test]
    fn invalid_methods_and_framing_are_refused_with_the_cause() {
        for (method, header, cause) in [
            ("G T", None, "not a valid HTTP method"),
            ("CONNECT", None, "tunnel"),
            ("POST", Some("Content-Length: 3"), "the body has 2 bytes"),
            ("POST", Some("Content-Length:"), "the body has 2 bytes"),
            ("POST", Some("Transfer-Encoding: gzip"), "must be chunked"),
        ] {
            assert!(framed(method, header, Some("hi")).is_err_and(|error| error.contains(cause)), "{cause}");
        }
    }
}
