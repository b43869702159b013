//! Input, responses and errors.

use super::{get, send, simulate};
use ringwise::app::{App, ClientRequest, HttpError, Response};
use ringwise::task::try_spawn_blocking;
use ringwise::{CoreId, SimHttp};

#[test]
fn input_is_parsed_or_refused_with_the_reason() {
    let app = App::new().body_max(20).post("/{id}/{rest..}", async |request, _| {
        let id: u8 = request.parameter("id")?;
        let rest: String = request.parameter("rest")?;
        let limit: Option<u8> = request.query("limit")?;
        let numbers: Vec<u8> = request.json()?;
        Ok(Response::json(&(id, rest, limit, numbers, request.header("x-time"), request.cookie("id"))))
    });
    simulate(app, |sim| {
        let post = |path, body: &str| ClientRequest::post(path).body(body);
        let full = post("/7/a%20b/c?limit=3", "\u{feff}[1]")
            .header("X-Time", "1:2")
            .header("Cookie", "idx=1; id=a=");
        assert_eq!(send(sim, full), r#"200 [7,"a b/c",3,[1],"1:2","a="]"#);
        assert_eq!(send(sim, post("/7/a", "[]").header("X-Time", "1")), r#"200 [7,"a",null,[],"1",null]"#);
        for (request, expected) in [
            (post("/x/a", "[]"), "400 the path parameter `id` is invalid"),
            (post("/7/a?limit=300", "[]"), "400 the query parameter `limit` is invalid"),
            (post("/7/a", "[1,"), "400 the JSON body is invalid"),
            (post("/7/a", &" ".repeat(21)), "413"),
            (post("/7/a", "[]").header("Origin", "http://other.example"), "403"),
            (post("http://other.example/7/a", "[]"), "421"),
            (ClientRequest::get("/7/a"), "405"),
        ] {
            let response = send(sim, request);
            assert!(response.starts_with(expected), "{response}");
        }
    });
}

#[test]
fn redirect_encodes_text_that_would_break_the_header() {
    let app = App::new().host_name("shop.example").post("/", async |request, _| {
        Ok(Response::redirect(request.form::<String>("to")?.unwrap_or_default()))
    });
    simulate(app, |sim| {
        let response =
            sim.http(ClientRequest::post("http://shop.example/").body("to=/ä+b%0D%0AX:1")).unwrap();
        assert_eq!((response.status, response.header("location")), (303, Some("/%C3%A4%20b%0D%0AX:1")));
    });
}

#[test]
fn header_replaces_only_its_own_default() {
    let policy = "content-security-policy";
    let app = App::new().get("/", async move |_, _| Ok(Response::html("").header(policy, "img-src *")));
    simulate(app, |sim| {
        let response = sim.http(ClientRequest::get("/")).unwrap();
        assert_eq!(response.header(policy), Some("img-src *"));
        assert_eq!(response.header("x-frame-options"), Some("DENY"));
        assert_eq!(response.header("content-type"), Some("text/html; charset=utf-8"));
    });
}

#[test]
fn failures_and_panics_get_a_status_without_their_details() {
    let app = App::new().get("/{kind}", async |request, core| match request.path() {
        "/error" => Err(std::io::Error::other("secret"))?,
        "/panic" => panic!("secret"),
        "/call" => core.call(CoreId(1), |()| panic!("secret")).await,
        "/core" => core.call(CoreId(9), |()| Ok(Response::empty(200))).await,
        "/work" => try_spawn_blocking(|| panic!("secret")).await?,
        "/fetch" => Ok(Response::empty(core.fetch(ClientRequest::get("secret")).await?.status)),
        "/login" => Err(HttpError::from_response(Response::redirect("/"))),
        _ => Err(HttpError::new(409, "taken")),
    });
    simulate(app, |sim| {
        for path in ["/error", "/panic", "/call", "/core", "/work"] {
            assert_eq!(get(sim, path), "500 internal server error", "{path}");
        }
        assert_eq!(get(sim, "/fetch"), "502 a request to another server failed");
        assert_eq!(get(sim, "/other"), "409 taken");
        assert_eq!(get(sim, "/login"), "303");
        sim.shut_down();
    });
}

#[test]
fn malformed_and_unreachable_routes_are_refused() {
    let is_accepted = |path| {
        let add = |app: App, path| app.get(path, async |_, _| Ok(Response::empty(200)));
        std::panic::catch_unwind(|| {
            ["/users/{id}", "/files/{path..}", path].into_iter().fold(App::new(), add)
        })
        .is_ok()
    };
    let malformed = ["a", "/:id", "/{*rest}", "/{id}.json", "/{rest..}/edit", "/{a}/{b}/{c}/{d}/{e}"];
    for path in malformed.into_iter().chain(["/users/{name}", "/users/me", "/files/a/b"]) {
        assert!(!is_accepted(path), "{path}");
    }
    for path in ["/", "/users", "/users/", "/users/{id}/posts", "/users/{rest..}", "/{kind}/new", "/a:b"] {
        assert!(is_accepted(path), "{path}");
    }
}

#[test]
fn health_routes_exist_only_on_request() {
    for (app, status) in [(App::new(), "404"), (App::new().health_routes(), "200")] {
        simulate(app, |sim| {
            sim.run_for(std::time::Duration::from_secs(5));
            assert!(get(sim, "/healthz").starts_with(status));
            assert!(get(sim, "/readyz").starts_with(status));
        });
    }
}
