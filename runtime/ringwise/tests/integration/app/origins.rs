//! Requests from the pages of other origins.

use super::{open, read_until, simulate};
use ringwise::app::{App, Response};

#[test]
fn only_a_trusted_origin_may_use_cookies_and_any_header() {
    let app = App::new()
        .server(|config| config.origins.push("http://listed.example".into()))
        .trust_origin("http://trusted.example")
        .put("/note", async |_, _| Ok(Response::empty(204).header("ETag", "\"1\"")));
    simulate(app, |sim| {
        for origin in ["http://trusted.example", "http://listed.example", "http://trusted.example:81", "null"]
        {
            let is_trusted = origin == "http://trusted.example";
            for (request, headers, granted) in [
                (
                    "OPTIONS /note",
                    "Access-Control-Request-Headers: if-match,x-a\r\n",
                    "Allow-Headers: if-match,x-a",
                ),
                ("PUT /note", "", "Expose-Headers: ETag"),
                ("PUT /nothing", "", "Expose-Headers"),
                ("PUT /note", "Content-Length: 9999999\r\n", "Expose-Headers"),
                ("PUT /note", "Transfer-Encoding: chunked\r\n\r\nz", "Expose-Headers"),
            ] {
                let client = open(sim, request, &format!("Origin: {origin}\r\n{headers}"));
                let head = read_until(sim, client, "\r\n\r\n");
                assert_eq!(head.contains(granted), is_trusted, "{head}");
                assert_eq!(head.contains("Allow-Credentials: true"), is_trusted, "{head}");
                assert_eq!(
                    head.contains(&format!("Allow-Origin: {origin}")),
                    origin.ends_with("example"),
                    "{head}"
                );
                assert!(head.contains("Vary: Origin"), "{head}");
            }
        }
    });
}

#[test]
fn wildcards_and_malformed_origins_cannot_be_trusted() {
    let is_accepted =
        |origin: &str| std::panic::catch_unwind(|| drop(App::new().trust_origin(origin))).is_ok();
    for origin in
        ["*", "null", "", "https://*.a", "https://a/", "https://A", "https://a:443", "file://", "a:80"]
    {
        assert!(!is_accepted(origin), "{origin}");
    }
    for origin in ["http://localhost:5173", "http://[::80]", "capacitor://localhost"] {
        assert!(is_accepted(origin), "{origin}");
    }
}
