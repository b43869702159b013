//! Builds the requests for the HTTP-based schemes: `http://`, `jobs://`, `faas://` and `waves://`.

use super::http_files::{read_bodies, read_urls};
use super::http_headers::Headers;
use super::http_request::{HttpOptions, HttpRequest};
use super::http_url::{Site, request_target};
use super::target::{Scheme, Target};
use crate::options::{CredentialArgs, HttpArgs, RunArgs};
use data_encoding::BASE64;
use serde_json::json;
use std::net::SocketAddr;

/// The default job, which does nothing.
const JOB: &str = r#"{"program":"true","interpreter":"sh"}"#;
/// The default arguments of a function call: the base64-encoded pickle of `((), {})`.
const NO_ARGUMENTS: &str = "gAQpfZSGlC4=";
const JSON: &str = "application/json";

/// Builds the request for `target`. `address` is the address that the target's first host resolved to.
pub(super) fn http_request(
    target: &Target<'_>,
    address: SocketAddr,
    args: &RunArgs,
) -> Result<HttpRequest, String> {
    let typed = as_typed(target, address, &args.http, &args.credentials)?;
    let only = |path: String| vec![(1, path)];
    let options = match target.scheme {
        // No Idempotency-Key is sent. If it were, a second run with the same seed would repeat the idempotency keys of the first run, and
        // the scheduler would return its stored responses instead of creating jobs.
        Scheme::Jobs => HttpOptions {
            method: args.http.method.clone().unwrap_or_else(|| "POST".to_owned()),
            paths: only(request_target(&format!("{}/api/v1/jobs", target.path.trim_end_matches('/')))?),
            headers: typed.headers.with_default("Content-Type", JSON),
            bodies: if typed.bodies.is_empty() { vec![JOB.into()] } else { typed.bodies },
            statuses: (201, 201),
            ..typed
        },
        // Calls the function and waits for its result. The arguments are a base64-encoded pickle.
        Scheme::Faas => {
            let function = target.path.trim_matches('/');
            if function.is_empty() {
                let sentence = "the target must name a registered function: faas://host:port/FUNCTION-ID";
                return Err(sentence.to_owned());
            }
            let payload = args.http.body.as_deref().unwrap_or(NO_ARGUMENTS);
            HttpOptions {
                method: "POST".to_owned(),
                paths: only(format!("/execute_function?wait={}", args.timeout.as_secs().max(1))),
                headers: typed.headers.with_default("Content-Type", JSON),
                bodies: vec![json!({ "function_id": function, "payload": payload }).to_string().into()],
                statuses: (200, 201),
                body_contains: Some("\"status\":\"COMPLETED\"".to_owned()),
                ..typed
            }
        }
        // Starts an echo wave, which is a message that spreads through the network of `waves` units and builds a spanning tree. The
        // response contains that tree.
        Scheme::Waves => HttpOptions {
            method: "GET".to_owned(),
            paths: only("/echo".to_owned()),
            bodies: Vec::new(),
            statuses: (200, 200),
            body_contains: Some("\"children\"".to_owned()),
            ..typed
        },
        _ => typed,
    };
    HttpRequest::new(&options, args.key_size)
}

fn as_typed(
    target: &Target<'_>,
    address: SocketAddr,
    args: &HttpArgs,
    credentials: &CredentialArgs,
) -> Result<HttpOptions, String> {
    let mut headers = Headers::parse(&credentials.headers(&args.header)?)?;
    if let Some((user, password)) = &target.credentials {
        let login = BASE64.encode(&[user, &b":"[..], password].concat());
        headers = headers.with_default("Authorization", &format!("Basic {login}"));
    }
    if args.compressed {
        headers = headers.with_default("Accept-Encoding", "gzip, deflate, br, zstd");
    }
    let scheme = if target.is_tls { "https" } else { "http" };
    let site = Site::new(scheme, &target.addresses[0], address, headers.value("Host"))?;
    let bodies = read_bodies(args, &headers)?;
    let method = if bodies.is_empty() { "GET" } else { "POST" };
    let paths = match &args.urls {
        None => vec![(1, request_target(target.path)?)],
        Some(file) => read_urls(file, &site)?,
    };
    Ok(HttpOptions {
        method: args.method.clone().unwrap_or_else(|| method.to_owned()),
        site,
        paths,
        headers,
        bodies,
        follows_redirects: args.follow_redirects,
        statuses: args.expect_status,
        body_contains: args.expect_body.clone(),
        is_compressed: args.compressed,
        is_http2: args.http2,
    })
}

#[cfg(test)]
mod tests {
    use crate::plan::{Protocol, RunPlan};

    #[test]
    fn each_scheme_builds_the_expected_request() {
        let check = |target: &str, expected: &str| {
            let Protocol::Http(request) = RunPlan::from_command_line(target).unwrap().load.protocol else {
                panic!("{target}")
            };
            assert_eq!(request.example(16), expected.replace('\n', "\r\n"));
        };
        check("http://127.0.0.1:80/a", "GET /a HTTP/1.1\nHost: 127.0.0.1\n\n");
        check("waves://127.0.0.1:80", "GET /echo HTTP/1.1\nHost: 127.0.0.1\n\n");
        let json = "HTTP/1.1\nHost: 127.0.0.1\nContent-Type: application/json\nContent-Length:";
        let job = r#"{"program":"true","interpreter":"sh"}"#;
        check("jobs://127.0.0.1:80", &format!("POST /api/v1/jobs {json} 37\n\n{job}"));
        let call = r#"{"function_id":"7c9e","payload":"gAQpfZSGlC4="}"#;
        check("faas://127.0.0.1:80/7c9e", &format!("POST /execute_function?wait=5 {json} 47\n\n{call}"));
        let call = r#"{"function_id":"a\"b","payload":"c\\"}"#;
        check(
            r#"faas://127.0.0.1:80/a"b --body c\"#,
            &format!("POST /execute_function?wait=5 {json} 38\n\n{call}"),
        );
        for target in
            ["http://127.0.0.1:80", "jobs://127.0.0.1:80", "faas://127.0.0.1:80/7c9e", "waves://127.0.0.1:80"]
        {
            let load = RunPlan::from_command_line(&format!("{target} --header X-Mine:7")).unwrap().load;
            let Protocol::Http(request) = load.protocol else { panic!("{target}") };
            assert!(request.example(16).contains("\r\nX-Mine:7\r\n"), "{target}");
        }
    }

    #[test]
    fn a_target_has_a_default_port_and_optional_credentials() {
        let check = |target: &str, expected: &str| {
            let load = RunPlan::from_command_line(target).unwrap().load;
            let Protocol::Http(request) = load.protocol else { panic!("{target}") };
            assert_eq!((request.example(16), load.targets[0].port()), (expected.replace('\n', "\r\n"), 80));
        };
        check("http://127.0.0.1?a", "GET /?a HTTP/1.1\nHost: 127.0.0.1\n\n");
        let login = "Authorization: Basic bWU6b3Blbg==";
        check("http://me:open@127.0.0.1/x", &format!("GET /x HTTP/1.1\nHost: 127.0.0.1\n{login}\n\n"));
        check(
            "http://me:open@[::1] -H Authorization:own",
            "GET / HTTP/1.1\nHost: [::1]\nAuthorization:own\n\n",
        );
    }
}
