//! Sends a closure to the core that owns its keys, together with the checks that every access needs.

use super::schema::Schema;
use crate::app::error::HttpError;
use crate::app::handle::{Core, Job};
use crate::app::storage::{
    Access, AnyValue, Body, Draft, PREPARATION_BYTES_MAX, Scope, TABLE_BYTES_MAX, TRANSACTION_BYTES_MAX,
};
use crate::durable_map::PINNED;
use machine::CoreId;

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Read,
    Write,
}

/// Returns the scope of all transactional tables.
pub(super) fn pinned_keys() -> Scope {
    Scope::Prefix(vec![PINNED])
}

/// Runs a handler's closure, once the data has been restored and migrated.
pub(super) fn request<S: 'static, R, F>(
    core: &Core<S>,
    owner: CoreId,
    kind: Kind,
    scope: Scope,
    body: F,
) -> impl Future<Output = Result<R, HttpError>> + use<S, R, F>
where
    F: FnOnce(&mut Draft<'_>) -> Result<R, HttpError> + Send + 'static,
    R: Send + 'static,
{
    let data = core.data();
    let checked = move |draft: &mut Draft<'_>| {
        // In a cluster, another node can migrate the data at any time.
        if data.is_replicated {
            Schema::load(draft)?.admit(data)?;
        }
        let result = body(draft)?;
        if draft.grows_beyond(TABLE_BYTES_MAX) {
            let message = format!("the tables have reached their limit of {} MiB", TABLE_BYTES_MAX >> 20);
            return Err(HttpError::new(507, message));
        }
        Ok(result)
    };
    core.access(owner, access(core, kind, scope, TRANSACTION_BYTES_MAX, checked))
}

/// Reads no entry, but fails whenever a handler's read would fail.
pub(in crate::app) async fn probe<S: 'static>(core: &Core<S>) -> Result<(), HttpError> {
    request(core, CoreId(0), Kind::Read, Scope::Key(vec![PINNED]), |_| Ok(())).await
}

/// Runs a closure that prepares the data, and therefore cannot wait for the preparation.
pub(super) fn request_early<S: 'static, R, F>(
    core: &Core<S>,
    owner: CoreId,
    kind: Kind,
    scope: Scope,
    body: F,
) -> impl Future<Output = Result<R, HttpError>> + use<S, R, F>
where
    F: FnOnce(&mut Draft<'_>) -> Result<R, HttpError> + Send + 'static,
    R: Send + 'static,
{
    core.submit(owner, Job::Data(access(core, kind, scope, PREPARATION_BYTES_MAX, body)))
}

/// Returns whether a failed [`request_early`] should be repeated.
pub(super) fn is_temporary(error: &HttpError) -> bool {
    matches!(error.status, 503 | 504 | 507)
}

fn access<S: 'static, R: Send + 'static>(
    core: &Core<S>,
    kind: Kind,
    scope: Scope,
    bytes_max: usize,
    body: impl FnOnce(&mut Draft<'_>) -> Result<R, HttpError> + Send + 'static,
) -> Access {
    let (Scope::Key(key) | Scope::Prefix(key)) = &scope;
    let is_replicated = core.data().is_replicated;
    let is_limited = is_replicated || key.first() == Some(&PINNED);
    let body: Body = Box::new(move |mut draft| {
        let result = body(&mut draft)?;
        if is_limited && draft.bytes() > bytes_max {
            let message = format!("a transaction can write at most {} MiB", TRANSACTION_BYTES_MAX >> 20);
            return Err(HttpError::new(413, message));
        }
        if !is_replicated {
            Core::current().census().borrow_mut().count_changes(&draft);
        }
        Ok(Box::new(result) as AnyValue)
    });
    match kind {
        Kind::Read => Access::Read(scope, body),
        Kind::Write => Access::Write(scope, body),
    }
}
