//! Routes a request to the service or to a built-in response, and refuses cross-site requests.

use crate::asset::{Asset, ICON, SCRIPT, STYLE};
use crate::config::Watched;
use crate::host::is_own_host;
use crate::origin::is_of_another_site;
use crate::request::ResponseForm;
use crate::route::{Found, Parameters, Route};
use crate::server::HttpServer;
use wire::http::{Method, RequestHead, Version};

/// A response that the server produces without the service.
pub(crate) enum BuiltIn {
    /// Refuses a cross-site request for a route that may change state.
    Foreign,
    /// Refuses a request for an unknown host.
    Misdirected,
    File(&'static Asset),
    Metrics,
    Health,
    Live,
    OtherMethods(String),
    Nothing,
}

impl<R: Copy> HttpServer<R> {
    /// Returns the matching route and its path parameters, or the built-in response if the service does
    /// not handle the request. Every request passes through here, so the host and origin checks are also done here.
    pub(crate) fn find_route<'i>(
        &self,
        head: &RequestHead<'i>,
    ) -> Result<(Route<R>, Parameters<'i>), BuiltIn> {
        if !is_own_host(head, &self.config.host_names) {
            return Err(BuiltIn::Misdirected);
        }
        let is_foreign = || is_of_another_site(head, &self.config.origins);
        let path = head.path();
        let mut is_known = false;
        match self.routes.find(&head.method, path) {
            Found::Route(route, _) if !route.is_read_only && is_foreign() => return Err(BuiltIn::Foreign),
            Found::Route(route, parameters) => return Ok((*route, parameters)),
            Found::OtherMethods => is_known = true,
            Found::Nothing => {}
        }
        let built_in = self.built_in(path);
        let reads = matches!(head.method, Method::Get | Method::Head);
        match (built_in, self.fallback) {
            (Some(built_in), _) if reads => Err(built_in),
            (Some(_), _) => Err(BuiltIn::OtherMethods("GET, HEAD, OPTIONS".to_owned())),
            (None, _) if is_known => Err(BuiltIn::OtherMethods(self.routes.allowed(path))),
            (None, Some(_)) if is_foreign() => Err(BuiltIn::Foreign),
            (None, Some(to)) => Ok((Route::get("", to), Parameters::default())),
            (None, None) => Err(BuiltIn::Nothing),
        }
    }

    /// Returns the static file or monitoring route at `path`.
    fn built_in(&self, path: &str) -> Option<BuiltIn> {
        let kit = [&STYLE, &SCRIPT, &ICON].into_iter().filter(|_| self.has_kit);
        let assets = self.config.assets.iter().chain(kit);
        if let Some(asset) = assets.into_iter().find(|asset| asset.path == path) {
            return Some(BuiltIn::File(asset));
        }
        match (path, self.config.watched) {
            ("/metrics", Watched::Here) => Some(BuiltIn::Metrics),
            ("/healthz", Watched::Here) => Some(BuiltIn::Health),
            ("/live", Watched::Here) => Some(BuiltIn::Live),
            (_, Watched::Here | Watched::Elsewhere) => None,
        }
    }

    /// Returns the properties of the request that its response depends on.
    pub(crate) fn response_form(&self, head: &RequestHead<'_>) -> ResponseForm {
        let origin = head.fields.get("origin").filter(|_| !self.config.origins.is_empty());
        let known =
            origin.and_then(|origin| self.config.origins.iter().position(|known| known.as_bytes() == origin));
        ResponseForm {
            keep_alive: head.persistent && !self.is_draining,
            head_only: head.method == Method::Head,
            is_http10: head.version == Version::Http10,
            origin: known.map_or(0, |index| index as u8 + 1),
        }
    }
}
