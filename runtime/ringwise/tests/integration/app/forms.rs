//! Cookies and forms.

use super::{get, open, read_until, send, simulate};
use ringwise::app::{App, ClientRequest, Cookie, Response};
use std::time::Duration;

#[test]
fn cookies_have_safe_defaults_and_values_cannot_add_attributes() {
    let app = App::new()
        .get("/set", async |_, _| {
            let lasting = Cookie::new("b", "YQ==").max_age(Duration::from_secs(60)).secure();
            Ok(Response::empty(204)
                .cookie("a", "ä%; Domain=x\r\n")
                .set_cookie(lasting)
                .remove_cookie("__Host-c"))
        })
        .get("/name", async |_, _| Ok(Response::empty(204).cookie("a;b", "")))
        .get("/read", async |request, _| Ok(Response::json(&request.decoded_cookie("a"))));
    simulate(app, |sim| {
        let client = open(sim, "GET /set", "");
        let head = read_until(sim, client, "\r\n\r\n");
        let cookies: Vec<_> = head.lines().filter_map(|line| line.strip_prefix("Set-Cookie: ")).collect();
        let encoded = "a=%C3%A4%25%3B%20Domain=x%0D%0A";
        assert_eq!(
            cookies,
            [
                &format!("{encoded}; Path=/; HttpOnly; SameSite=Lax"),
                "b=YQ==; Path=/; HttpOnly; SameSite=Lax; Max-Age=60; Secure",
                "__Host-c=; Path=/; HttpOnly; SameSite=Lax; Max-Age=0; Secure",
            ]
        );
        let read = |cookie| ClientRequest::get("/read").header("Cookie", cookie);
        assert_eq!(send(sim, read(encoded)), r#"200 "ä%; Domain=x\r\n""#);
        assert_eq!(send(sim, read("a=1+%ff")), "200 null");
        assert_eq!(send(sim, read("a=1+2")), r#"200 "1+2""#);
        assert_eq!(get(sim, "/name"), "500 internal server error");
    });
}

#[test]
fn forms_are_parsed_or_refused() {
    let app = App::new()
        .post("/plain", async |request, _| Ok(Response::json(&request.form::<String>("b")?)))
        .post("/parts", async |request, _| {
            let parts = request.multipart()?.into_iter();
            Ok(Response::json(&parts.map(|part| (part.name, part.file_name, part.bytes)).collect::<Vec<_>>()))
        });
    simulate(app, |sim| {
        assert_eq!(send(sim, ClientRequest::post("/plain").form("a", 1).form("b", "&ä +")), r#"200 "&ä +""#);
        let form =
            "--x\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a.txt\"\r\n\r\n\r\n\r\n--x--\r\n";
        let post = |media, body: &str| ClientRequest::post("/parts").header("Content-Type", media).body(body);
        let media = "multipart/form-data; boundary=x";
        assert_eq!(send(sim, post(media, form)), r#"200 [["f","a.txt",[13,10]]]"#);
        for request in [post(media, &form[..70]), post("text/plain", form)] {
            assert!(send(sim, request).starts_with("400 the multipart form is invalid"));
        }
    });
}
