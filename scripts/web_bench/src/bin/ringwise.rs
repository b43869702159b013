//! The JSON service on Ringwise.

use ringwise::app::{App, Core, Request, Response, Result};
use web_bench::{Item, Items, address};

async fn read(request: Request, core: Core<Items>) -> Result {
    let id: String = request.parameter("id")?;
    let item = core.call(core.core_for(&id), move |items| items.get(&id).map(Response::json)).await;
    Ok(item.unwrap_or(Response::empty(404)))
}

async fn write(request: Request, core: Core<Items>) -> Result {
    let id: String = request.parameter("id")?;
    let item: Item = request.json()?;
    let response = Response::json(&item);
    core.call(core.core_for(&id), |items| items.insert(id, item)).await;
    Ok(response)
}

fn main() -> ringwise::Result {
    let app = App::with_state(Items::new).get("/items/{id}", read).put("/items/{id}", write);
    ringwise::Runtime::new(app.listen(address())).serve()
}
