//! One core's applications and pools, and the routing of a request to them.
//!
//! A *pool* holds the replicas of one version of one application. Routes and settings arrive with a reload, whereas pools and
//! their shares of the traffic arrive as messages from core 0. The reload and the messages can arrive in either order, so an
//! application exists here as long as it is configured or has a pool. Requests for an application wait until both its
//! configuration and its pool have arrived.

use super::AppIndex;
use super::failure_log::FailureLog;
use super::plan::{Plan, Releases};
use crate::balancing::{CoreView, Key};
use crate::config::{Config, KeyFrom, WHOLE_SHARE};
use crate::message::ArchivedPoolChange;
use crate::metrics::{AppMetrics, ResponseCounts};
use crate::replica_id::PoolId;
use crate::routing::{RouteError, Router};
use crate::selection::Routes;
use machine::Rng;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::sync::Arc;
use wire::http::RequestHead;

pub(super) const BAD_PATH: &str = "The path has dot segments or an ambiguous encoding";

/// One core's state of an application.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) name: Box<str>,
    pub(crate) config: Arc<Config>,
    /// Whether a request needs no plan, unless its body has no length.
    pub(super) is_plain: bool,
    /// Whether the application or any of its routes has `https-redirect`.
    pub(super) may_redirect_to_https: bool,
    /// Whether a route has a condition on the scheme.
    has_schemes: bool,
    /// The routes for HTTP, and those for HTTPS if they differ. A plain application has none until a request needs them.
    routes: [OnceCell<Arc<Routes>>; 2],
    /// The prefix that is removed from paths. It may be empty.
    pub(super) stripped: Box<str>,
    pub(super) metrics: AppMetrics,
    pub(super) failure_log: FailureLog,
    pub(super) is_configured: bool,
    pub(super) active: Option<PoolId>,
    /// The canary's pool and its share of the requests, where [`WHOLE_SHARE`] means all requests.
    canary: Option<(PoolId, u32)>,
    open_pools: usize,
    pub(crate) releases: Releases,
}

impl App {
    fn new(name: &str, config: Arc<Config>) -> Self {
        Self {
            name: name.into(),
            config,
            is_plain: true,
            may_redirect_to_https: false,
            has_schemes: false,
            routes: Default::default(),
            stripped: Box::default(),
            metrics: AppMetrics::default(),
            failure_log: FailureLog::default(),
            is_configured: false,
            active: None,
            canary: None,
            open_pools: 0,
            releases: Releases::default(),
        }
    }

    /// Returns the settings for a request to this application.
    #[inline]
    pub(super) fn config_for<'a>(&'a self, plan: Option<&'a Plan>) -> &'a Config {
        plan.map_or(&self.config, |plan| &plan.config)
    }

    fn configure(&mut self, config: Arc<Config>) {
        let has_variables =
            || config.rules.all_response_headers().iter().any(|rule| rule.variables().next().is_some());
        self.may_redirect_to_https = config.traffic.https_redirect.is_some()
            || config.handling.routes.iter().any(|route| route.config.traffic.https_redirect.is_some());
        self.is_plain = self.stripped.is_empty() && config.handling.is_plain() && !has_variables();
        self.has_schemes = config.handling.routes.iter().any(|route| route.matcher.is_https.is_some());
        self.config = config;
        self.routes = Default::default();
        if !self.is_plain {
            self.routes(|| false);
        }
    }

    pub(super) fn routes(&self, is_https: impl FnOnce() -> bool) -> &Arc<Routes> {
        let is_https = self.has_schemes && is_https();
        self.routes[usize::from(is_https)]
            .get_or_init(|| Routes::new(&self.config, &self.stripped, is_https).into())
    }

    /// Returns the status of `https-redirect` in the route of a plain request. The application decides for an invalid path.
    pub(super) fn https_redirect(&self, head: &RequestHead<'_>) -> Option<u16> {
        let routes = self.routes(|| false);
        let config = routes.select(head).map_or(&self.config, |selection| routes.config(selection.route));
        config.traffic.https_redirect
    }

    /// Whether the pool is that of the active version or of the canary.
    pub(super) fn serves_from(&self, pool: PoolId) -> bool {
        self.active == Some(pool) || self.canary.is_some_and(|(canary, _)| canary == pool)
    }

    /// Returns the canary's pool if a request with this balancing key belongs to the canary's share. The choice depends on the
    /// key, so that a client stays with one version. If the key is the path, the choice is random instead, because
    /// one popular path could give the canary far more than its share.
    pub(super) fn canary_for(&self, key: Key, rng: &mut Rng) -> Option<PoolId> {
        let (pool, share) = self.canary?;
        let draw = if self.config.balancing.key == KeyFrom::Path { rng.next_u64() } else { key.hash };
        (draw % u64::from(WHOLE_SHARE) < u64::from(share)).then_some(pool)
    }
}

#[derive(Debug)]
pub(crate) struct Apps {
    all: Vec<App>,
    by_name: BTreeMap<Box<str>, AppIndex>,
    free: Vec<AppIndex>,
    /// This is `None` if the default application receives all requests.
    router: Option<Router<AppIndex>>,
}

impl Apps {
    pub(super) fn new(config: &Config) -> Self {
        let default = App { active: Some(PoolId::DEFAULT), ..App::new("", config.clone().into()) };
        let mut apps = Self { all: vec![default], by_name: BTreeMap::new(), free: Vec::new(), router: None };
        apps.reload(config);
        apps
    }

    pub(super) fn reload(&mut self, config: &Config) {
        self[AppIndex::DEFAULT].configure(config.clone().into());
        let Some(applications) = &config.applications else { return };
        let mut removed: BTreeSet<AppIndex> = self.by_name.values().copied().collect();
        let mut router = Router::default();
        for configured in applications.iter() {
            let index = self.find_or_insert(&configured.name);
            let route = &configured.route;
            removed.remove(&index);
            router.insert(route, index);
            let app = &mut self[index];
            app.stripped = if route.strips_path { route.path.clone() } else { Box::default() };
            app.configure(configured.config.clone());
            app.is_configured = true;
        }
        self.router = Some(router);
        for index in removed {
            self[index].is_configured = false;
            self.free_if_unused(index);
        }
    }

    fn find_or_insert(&mut self, name: &str) -> AppIndex {
        if let Some(index) = self.by_name.get(name) {
            return *index;
        }
        let app = App::new(name, self[AppIndex::DEFAULT].config.clone());
        let index = self.free.pop().unwrap_or(AppIndex(self.all.len()));
        put(&mut self.all, index.0, app);
        self.by_name.insert(name.into(), index);
        index
    }

    fn free_if_unused(&mut self, index: AppIndex) {
        let app = &self.all[index.0];
        if !app.is_configured && app.open_pools == 0 {
            self.by_name.remove(&app.name);
            self.free.push(index);
        }
    }

    pub(super) fn find(&self, name: &str) -> Option<AppIndex> {
        self.by_name.get(name).copied()
    }

    pub(super) fn has_routes(&self) -> bool {
        self.router.is_some()
    }

    /// Returns the applications that receive requests. Without routes, this is the default application.
    pub(super) fn configured(&self) -> impl Iterator<Item = &App> {
        self.all.iter().filter(|app| app.is_configured || !self.has_routes())
    }

    pub(crate) fn rotate_metrics(&mut self) {
        self.all.iter_mut().for_each(|app| app.metrics.rotate());
    }

    /// Returns the application of a request, or the status and the message with which the request is refused.
    #[inline]
    pub(super) fn route(&mut self, head: &RequestHead<'_>) -> Result<AppIndex, (u16, &'static str)> {
        let Some(router) = &mut self.router else { return Ok(AppIndex::DEFAULT) };
        router.find(head.host.unwrap_or_default(), head.path()).map_err(|error| match error {
            RouteError::NotFound => (404, "No application serves this host and path"),
            RouteError::AmbiguousPath => (400, BAD_PATH),
        })
    }
}

/// One core's state of a pool.
#[derive(Debug)]
pub(crate) struct PoolView {
    pub(crate) view: CoreView,
    pub(crate) responses: ResponseCounts,
    pub(crate) app: AppIndex,
}

/// The pools by id. A closed pool stays in the table, without replicas, until core 0 reuses its id.
#[derive(Debug)]
pub(crate) struct Pools(Vec<PoolView>);

impl Pools {
    pub(super) fn new(config: &Config) -> Self {
        let view = CoreView::new(config);
        Self(vec![PoolView { view, responses: ResponseCounts::default(), app: AppIndex::DEFAULT }])
    }

    pub(crate) fn get_mut(&mut self, id: PoolId) -> Option<&mut PoolView> {
        self.0.get_mut(id.0 as usize)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PoolView> {
        self.0.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (PoolId, &mut PoolView)> {
        (0..).map(PoolId).zip(&mut self.0)
    }

    pub(super) fn change(&mut self, id: PoolId, change: &ArchivedPoolChange, apps: &mut Apps) {
        match change {
            ArchivedPoolChange::Open { app: name, version } => {
                let app = apps.find_or_insert(name);
                apps[app].open_pools += 1;
                let view = CoreView::new(&apps[app].config);
                let responses = ResponseCounts::of_version(name, version.to_native());
                put(&mut self.0, id.0 as usize, PoolView { view, responses, app });
            }
            ArchivedPoolChange::Activate { canary, share } => {
                let app = &mut apps[self[id].app];
                app.active = Some(id);
                app.canary = canary.as_ref().map(|pool| (PoolId(pool.to_native()), share.to_native()));
            }
            ArchivedPoolChange::Expect { is_expected } => self[id].view.set_expecting(*is_expected),
            ArchivedPoolChange::Close => {
                self[id].responses = ResponseCounts::default();
                let index = core::mem::take(&mut self[id].app);
                let app = &mut apps[index];
                app.active.take_if(|pool| *pool == id);
                app.canary.take_if(|(pool, _)| *pool == id);
                app.open_pools -= 1;
                apps.free_if_unused(index);
            }
        }
    }
}

/// Replaces the entry at `index`, or appends it if `index` is the table's length.
fn put<T>(table: &mut Vec<T>, index: usize, value: T) {
    if index == table.len() {
        table.push(value);
    } else {
        table[index] = value;
    }
}

impl Index<AppIndex> for Apps {
    type Output = App;

    fn index(&self, index: AppIndex) -> &App {
        &self.all[index.0]
    }
}

impl IndexMut<AppIndex> for Apps {
    fn index_mut(&mut self, index: AppIndex) -> &mut App {
        &mut self.all[index.0]
    }
}

impl Index<PoolId> for Pools {
    type Output = PoolView;

    fn index(&self, id: PoolId) -> &PoolView {
        &self.0[id.0 as usize]
    }
}

impl IndexMut<PoolId> for Pools {
    fn index_mut(&mut self, id: PoolId) -> &mut PoolView {
        &mut self.0[id.0 as usize]
    }
}
