//! Static files.

use super::{get, open, read_until, send, simulate};
use ringwise::SimHttp;
use ringwise::app::{App, ClientRequest};
use std::fs;
use std::path::Path;

#[test]
fn directory_is_served_and_nothing_outside_it() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("app-files-{}", std::process::id()));
    let large: String = (0..200_000).map(|number| format!("{number} ")).collect();
    fs::create_dir_all(root.join("public/docs")).unwrap();
    for (path, text) in [
        ("secret", "secret"),
        ("public/.env", "secret"),
        ("public/empty", ""),
        ("public/a b.txt", "0123456789"),
        ("public/a b.txt.gz", "packed"),
        ("public/large.txt", &large),
        ("public/docs/index.html", "index"),
    ] {
        fs::write(root.join(path), text).unwrap();
    }
    std::os::unix::fs::symlink("../secret", root.join("public/link")).unwrap();
    simulate(App::new().files("/static/", root.join("public")).files("/gone", root.join("gone")), |sim| {
        let file = || ClientRequest::get("/static/a%20b.txt");
        let response = sim.http(file()).unwrap();
        assert_eq!(response.text(), "0123456789");
        assert_eq!(response.header("content-length"), Some("10"));
        assert!(response.header("content-type").unwrap().starts_with("text/plain"));
        assert_eq!(send(sim, file().header("If-None-Match", response.header("etag").unwrap())), "304");
        assert_eq!(send(sim, file().header("Range", "bytes=2-4")), "206 234");
        assert_eq!(send(sim, file().header("Range", "bytes=20-")), "416");
        assert_eq!(send(sim, file().header("Accept-Encoding", "gzip")), "200 packed");
        assert_eq!(get(sim, "/static/empty"), "200");
        assert_eq!(get(sim, "/static/docs/"), "200 index");
        assert_eq!(
            sim.http(ClientRequest::get("/static//docs?a")).unwrap().header("location"),
            Some("/static/docs/?a")
        );
        assert!(sim.http(ClientRequest::get("/static/large.txt")).unwrap().text() == large);
        assert_eq!(get(sim, "/gone/a"), "500 internal server error");
        for (request, expected) in [
            ("HEAD /static/a%20b.txt", "Content-Length: 10\r\n"),
            ("GET /static/../secret", "HTTP/1.1 400"),
            ("GET /static/%2e%2e%2fsecret", "HTTP/1.1 400"),
            ("GET /static/a%00", "HTTP/1.1 400"),
            ("GET /static/.env", "HTTP/1.1 404"),
            ("GET /static/link", "HTTP/1.1 404"),
            ("GET /static/", "HTTP/1.1 404"),
        ] {
            let client = open(sim, request, "");
            assert!(read_until(sim, client, "\r\n\r\n").contains(expected), "{request}");
        }
    });
    fs::remove_dir_all(root).unwrap();
}

#[test]
fn kit_can_be_turned_off() {
    simulate(App::new(), |sim| assert!(get(sim, "/kit.css").starts_with("200")));
    simulate(App::new().without_kit(), |sim| {
        for asset in [ringwise::http::STYLE, ringwise::http::SCRIPT, ringwise::http::ICON] {
            assert_eq!(get(sim, asset.path), "404 there is nothing here");
        }
    });
}
