//! The JSON service on actix-web.

use actix_web::web::{Data, Json, Path, resource};
use actix_web::{App, HttpResponse, HttpServer, rt::System};
use std::sync::RwLock;
use web_bench::{Item, Items, address};

async fn read(id: Path<String>, items: Data<RwLock<Items>>) -> Option<HttpResponse> {
    items.read().unwrap().get(&*id).map(|item| HttpResponse::Ok().json(item))
}

async fn write(id: Path<String>, items: Data<RwLock<Items>>, Json(item): Json<Item>) -> HttpResponse {
    let response = HttpResponse::Ok().json(&item);
    items.write().unwrap().insert(id.into_inner(), item);
    response
}

fn main() -> std::io::Result<()> {
    let items = Data::new(RwLock::new(Items::new()));
    let app =
        move || App::new().app_data(items.clone()).service(resource("/items/{id}").get(read).put(write));
    System::new().block_on(HttpServer::new(app).bind(address())?.run())
}
