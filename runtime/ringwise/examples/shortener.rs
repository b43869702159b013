//! A URL shortener on all cores. Links survive power cuts, and each new link is posted to an optional webhook. Deleting a link requires the
//! password with which it was created.
//!
//! ```text
//! cargo run --release -p ringwise --example shortener -- DIRECTORY [ADDRESS [WEBHOOK_URL]]
//! curl localhost:8080/links -d '{"url": "https://example.com/", "password": "secret"}'
//! curl -i localhost:8080/CODE
//! curl -X DELETE -H 'Password: secret' localhost:8080/CODE
//! ```

use ringwise::app::{App, ClientRequest, Core, HttpError, Request, Response, Result, Table};
use serde::{Deserialize, Serialize};
use serde_json::json;

const LINKS: Table<Link> = Table::new("links");
const HASH_COST: u32 = if cfg!(test) { 4 } else { bcrypt::DEFAULT_COST };

#[derive(Serialize, Deserialize)]
struct Link {
    url: String,
    password_hash: String,
}

#[derive(Deserialize)]
struct NewLink {
    url: String,
    password: String,
}

struct State {
    webhook: Option<String>,
}

async fn create(request: Request, core: Core<State>) -> Result {
    let NewLink { url, password } = request.json()?;
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return Err(HttpError::new(400, "the URL must begin with https:// or http://"));
    }
    if !(1..=72).contains(&password.len()) {
        return Err(HttpError::new(400, "the password must have 1 to 72 bytes"));
    }
    let password_hash = core.blocking(|| bcrypt::hash(password, HASH_COST)).await??;
    let link = Link { url, password_hash };
    let code = loop {
        let code = format!("{:08x}", core.random() as u32);
        if LINKS.insert_new(&core, &code, &link).await? {
            break code;
        }
    };
    let created = json!({ "code": code, "url": link.url });
    if let Some(webhook) = core.state(|state| state.webhook.clone()) {
        let delivery = core.fetch(ClientRequest::post(webhook).json(&created));
        core.spawn(async {
            delivery.await?.error_for_status()?;
            Ok(())
        });
    }
    Ok(Response::json(&created).status(201).header("Location", format!("/{code}")))
}

async fn follow(request: Request, core: Core<State>) -> Result {
    let code: String = request.parameter("code")?;
    Ok(Response::redirect(find(&core, &code).await?.url))
}

async fn delete(request: Request, core: Core<State>) -> Result {
    let code: String = request.parameter("code")?;
    let password = request.header("password").unwrap_or_default().to_owned();
    let link = find(&core, &code).await?;
    if !core.blocking(move || bcrypt::verify(password, &link.password_hash)).await?? {
        return Err(HttpError::new(403, "the password is wrong"));
    }
    LINKS.remove(&core, &code).await?;
    Ok(Response::empty(204))
}

async fn find(core: &Core<State>, code: &str) -> Result<Link> {
    LINKS.get(core, code).await?.ok_or_else(|| HttpError::new(404, "there is no such link"))
}

fn app(address: &str, webhook: Option<String>) -> App<State> {
    App::with_state(move || State { webhook: webhook.clone() })
        .listen(address)
        .body_max(8 * 1024)
        .post("/links", create)
        .get("/{code}", follow)
        .delete("/{code}", delete)
}

fn main() -> ringwise::Result {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().ok_or("usage: shortener DIRECTORY [ADDRESS [WEBHOOK_URL]]")?;
    let address = arguments.next().unwrap_or_else(|| "localhost:8080".to_owned());
    ringwise::Runtime::new(app(&address, arguments.next())).data(directory).serve()
}

#[test]
fn acknowledged_and_announced_links_survive_faults() {
    use ringwise::{NodeId, SimHttp, app::AppService, sim};
    let app = app("localhost:8080", Some("https://hooks.example/new".to_owned()));
    sim::seeds(10).cores(3).faults(sim::Faults::disastrous()).run::<AppService<_>>(app, |sim| {
        let webhook = sim.mock_http("https://hooks.example", |_| 200);
        let mut links: Vec<serde_json::Value> = Vec::new();
        while links.len() < 5 || webhook.requests().is_empty() {
            let link = json!({ "url": format!("https://example.com/{}", links.len()), "password": "secret" });
            let response = sim.http(ClientRequest::post("/links").json(&link));
            links.extend(response.and_then(|response| response.error_for_status()?.json()));
            assert!(sim.now().nanos() < 600_000_000_000, "the service makes no progress");
        }
        sim.calm();
        sim.power_cut(NodeId(0));
        sim.restart(NodeId(0));
        links.extend(webhook.requests().iter().map(|call| serde_json::from_slice(&call.body).unwrap()));
        for link in links {
            let path = format!("/{}", link["code"].as_str().unwrap());
            assert_eq!(sim.http(ClientRequest::get(path)).unwrap().header("location"), link["url"].as_str());
        }
    });
}
