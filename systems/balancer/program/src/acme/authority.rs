//! The ACME protocol (RFC 8555): the account, and the steps of a certificate order. A step never waits for the authority to validate a
//! challenge. A later step polls for the outcome.

use super::schedule::{self, Failure, Millis, PendingOrder, SECOND};
use super::store::{self, Store};
use super::transport::Transport;
use cli::process::logs::{self, Level};
use instant_acme::{
    Account, AccountCredentials, AuthorizationHandle, CertificateIdentifier, ChallengeStatus, ChallengeType,
    Error, Identifier, NewAccount, NewOrder, Order, OrderStatus, Problem,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use serde::{Deserialize, Serialize};

/// An order that is still incomplete at this age is abandoned.
const ORDER_AGE_MAX: Millis = 15 * 60 * SECOND;
/// An authority's error message is cut to this length.
const DETAIL_CHARS_MAX: usize = 500;

/// A certificate authority, together with the local store that holds our account and our certificates from this authority.
pub(super) struct Authority {
    pub(super) url: String,
    pub(super) email: String,
    pub(super) store: Store,
    pub(super) transport: Transport,
}

#[derive(Serialize, Deserialize)]
struct StoredAccount {
    email: String,
    credentials: AccountCredentials,
}

impl Authority {
    /// Creates an order, or advances the pending one. Returns the key and the chain once the certificate is issued.
    pub(super) async fn step(
        &self,
        host: &str,
        replaced: Option<CertificateIdentifier<'_>>,
        pending: &mut Option<PendingOrder>,
    ) -> Result<Option<String>, Failure> {
        let account = match self.stored_account().await? {
            Some(account) => account,
            None => self.create_account().await?,
        };
        let Some(pending) = pending else {
            let mut order = self.create_order(&account, host, replaced).await?;
            let pending = pending.insert(PendingOrder {
                url: order.url().into(),
                created_at: schedule::now(),
                key: KeyPair::generate()?.serialize_pem(),
                key_authorization: None,
                is_submitted: false,
            });
            return advance_challenge(&mut order, pending).await.map(|()| None);
        };
        if pending.age(schedule::now()) > ORDER_AGE_MAX {
            return Err(Failure::OrderLost("the order was not completed in time".into()));
        }
        let mut order = account.order(pending.url.clone()).await.map_err(|error| match error.into() {
            Failure::Refused(why) => Failure::OrderLost(why),
            other => other,
        })?;
        match order.state().status {
            OrderStatus::Pending => advance_challenge(&mut order, pending).await?,
            OrderStatus::Ready => {
                let mut request = CertificateParams::new([host.to_owned()])?;
                request.distinguished_name = DistinguishedName::new();
                order
                    .finalize_csr(request.serialize_request(&KeyPair::from_pem(&pending.key)?)?.der())
                    .await?;
            }
            OrderStatus::Invalid => return Err(Failure::Refused(why_invalid(&mut order, host).await)),
            OrderStatus::Processing | OrderStatus::Valid => {}
        }
        if order.state().status != OrderStatus::Valid {
            return Ok(None);
        }
        Ok(order.certificate().await?.map(|chain| format!("{}{chain}", pending.key)))
    }

    async fn create_order(
        &self,
        account: &Account,
        host: &str,
        replaced: Option<CertificateIdentifier<'_>>,
    ) -> Result<Order, Failure> {
        let identifiers = [Identifier::Dns(host.into())];
        // An order that follows the authority's advice is exempt from its rate limits if it names the old certificate. The authority
        // refuses that name if an earlier order has used it.
        if let Some(id) = replaced
            && let Ok(order) = account.new_order(&NewOrder::new(&identifiers).replaces(id)).await
        {
            return Ok(order);
        }
        let request = NewOrder::new(&identifiers);
        match account.new_order(&request).await {
            Err(Error::Api(problem)) if is_account_gone(&problem) => {
                logs::say(
                    Level::Warn,
                    &format!("{} no longer knows our account, so a new one is created", self.url),
                );
                Ok(self.create_account().await?.new_order(&request).await?)
            }
            outcome => Ok(outcome?),
        }
    }

    /// Returns the stored account if it has the configured email address.
    pub(super) async fn stored_account(&self) -> Result<Option<Account>, Error> {
        let file = self.store.account_file();
        if let Some(StoredAccount { email, credentials }) = store::read_json(&file)
            && email == self.email
        {
            let fields = serde_json::json!(credentials);
            let id = fields["id"].as_str().unwrap_or_default().into();
            // `from_credentials` would contact the URL in the file instead of the configured one.
            let builder = Account::builder_with_http(Box::new(self.transport.clone()));
            match builder.from_parts(id, credentials.private_key().clone_key(), self.url.clone()).await {
                Err(Error::KeyRejected) => {
                    logs::say(
                        Level::Warn,
                        &format!("the key in {} is unusable, and will be replaced", file.display()),
                    );
                }
                outcome => return outcome.map(Some),
            }
        }
        Ok(None)
    }

    async fn create_account(&self) -> Result<Account, Failure> {
        let contact = format!("mailto:{}", self.email);
        let request =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, credentials) = builder.create(&request, self.url.clone(), None).await?;
        let stored = StoredAccount { email: self.email.clone(), credentials };
        self.store.write_json(&self.store.account_file(), &stored).map_err(Failure::Refused)?;
        Ok(account)
    }
}

/// Advances the HTTP-01 challenge, which takes two calls. The first call records the response to the challenge. The caller then
/// stores the response, and the cores begin to serve it. Only the second call asks the authority to validate the challenge, so
/// the authority cannot request the response before it is available.
async fn advance_challenge(order: &mut Order, pending: &mut PendingOrder) -> Result<(), Failure> {
    if pending.is_submitted || order.state().status != OrderStatus::Pending {
        return Ok(());
    }
    let not_offered = || Failure::Refused("the authority offers no HTTP-01 challenge".into());
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.ok_or_else(not_offered)??;
    let mut challenge = authorization.challenge(ChallengeType::Http01).ok_or_else(not_offered)?;
    if pending.key_authorization.is_none() {
        pending.key_authorization = Some(challenge.key_authorization().as_str().into());
        return Ok(());
    }
    if challenge.status == ChallengeStatus::Pending
        && let Err(failure) = challenge.set_ready().await.map_err(Failure::from)
    {
        // A validation that fails at once is reported in the response, like a refused request. The order's status tells the two
        // cases apart. If the order is invalid, the next step reports the reason.
        if !matches!(failure, Failure::Refused(_)) || order.refresh().await?.status != OrderStatus::Invalid {
            return Err(failure);
        }
    }
    pending.is_submitted = true;
    Ok(())
}

async fn why_invalid(order: &mut Order, host: &str) -> String {
    let error_of =
        |found: AuthorizationHandle<'_>| found.challenges.iter().find_map(|each| each.error.clone());
    match order.authorizations().next().await.and_then(Result::ok).and_then(error_of) {
        Some(problem) => format!(
            "{}; check that {host} resolves to this machine and that port 80 reaches the balancer",
            describe(&problem)
        ),
        None => {
            order.state().error.as_ref().map_or_else(|| "the authority rejected the order".into(), describe)
        }
    }
}

/// Returns the last part of a type such as `urn:ietf:params:acme:error:rateLimited`.
fn kind(problem: &Problem) -> &str {
    problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or("unknown")
}

fn is_account_gone(problem: &Problem) -> bool {
    let is_deactivated = problem.detail.as_ref().is_some_and(|detail| detail.contains("deactivated"));
    kind(problem) == "accountDoesNotExist" || (kind(problem) == "unauthorized" && is_deactivated)
}

fn describe(problem: &Problem) -> String {
    let detail = problem.detail.as_deref().unwrap_or("no details");
    let text = format!("the authority reported the error `{}`: {detail}", kind(problem));
    text.replace(char::is_control, " ").chars().take(DETAIL_CHARS_MAX).collect()
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem)
                if matches!(kind(&problem), "badNonce" | "serverInternal" | "rateLimited") =>
            {
                Self::Temporary(describe(&problem))
            }
            Error::Api(problem) => Self::Refused(describe(&problem)),
            Error::Json(error) => {
                Self::Temporary(format!("the authority's response is not valid ACME: {error}"))
            }
            other => Self::Temporary(other.to_string()),
        }
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::OrderLost(format!("cannot create the signing request: {error}"))
    }
}
