//! One order of a certificate, with the HTTP-01 challenge. It can be continued after any step.

use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    Identifier, Key, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use weft_model::{
    Command,
    acme::{IssuedCertificate, OrderStep},
    error::chain,
};

use super::{EDGES_WITHIN, Host};
use crate::{
    clock::model_time,
    https::{
        authority::{Authority, Unavailable},
        pem::Leaf,
        visit::Visit,
    },
};

const POLLS: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_millis(100)).timeout(Duration::from_secs(90));
const PROBLEM_MAX: usize = 500;

/// An attempt that has stopped without the end of an order.
pub(super) struct Delayed {
    pub(super) problem: String,
    /// See [`Authority::pause`].
    pub(super) pause: Duration,
}

impl From<String> for Delayed {
    fn from(problem: String) -> Self {
        Self { problem, pause: Duration::ZERO }
    }
}

enum Failure {
    /// The order may still succeed.
    Passing(String),
    /// The order is of no further use.
    Final(String),
}

impl From<String> for Failure {
    fn from(problem: String) -> Self {
        Self::Passing(problem)
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::Final(format!("cannot make the signing request: {error}"))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let short =
            |text: String| text.chars().filter(|c| !c.is_control()).take(PROBLEM_MAX).collect();
        let Error::Api(problem) = error else {
            return Self::Passing(short(format!("the ACME server fails: {}", chain(&error))));
        };
        let passes = problem.status.is_some_and(|status| status >= 500)
            || problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:badNonce");
        let text = problem.detail.or(problem.r#type).unwrap_or_default();
        let text = short(format!("the authority says: {text}"));
        if passes { Self::Passing(text) } else { Self::Final(text) }
    }
}

/// Continues the order at the URL `open`, or makes one, and stores its success or failure. `doubt` is
/// the reason why the name does not seem to lead to the cluster.
pub(super) async fn run(
    host: &Host,
    open: Option<String>,
    doubt: Option<&str>,
) -> Result<(), Delayed> {
    let authority = Authority::new(&host.settings.ca).await?;
    let delayed = |(Failure::Passing(problem) | Failure::Final(problem))| Delayed {
        problem,
        pause: authority.pause(),
    };
    let account = account(host, &authority).await.map_err(delayed)?;
    let order = match open {
        Some(url) => account.order(url).await.map_err(Failure::from),
        None => begin(host, &account, doubt.is_some()).await,
    };
    let (result, unsigned) = match order {
        Ok(mut order) => {
            let result = complete(host, &mut order, doubt.is_some()).await;
            (result, matches!(order.state().status, OrderStatus::Invalid | OrderStatus::Ready))
        }
        Err(failure) => (Err(failure), false),
    };
    let step = match result {
        Ok(issued) => {
            tracing::info!(host = host.name, "got a certificate");
            OrderStep::Issued(issued)
        }
        Err(Failure::Final(mut problem)) => {
            problem.extend(doubt.map(|doubt| format!("; {doubt}")));
            tracing::warn!(host = host.name, problem, "the order of a certificate has failed");
            let paused_until = host.core.clock.now() + authority.pause();
            OrderStep::Failed { problem, unsigned, paused_until }
        }
        Err(passing) => return Err(delayed(passing)),
    };
    Ok(host.note(step).await?)
}

/// Finds or creates the account. Its key is stored first, so the cluster never has a second one.
async fn account(host: &Host, authority: &Authority) -> Result<Account, Failure> {
    let stored = || host.core.store.view().acme_key().map(|key| key.bytes().to_vec());
    if stored().is_none() {
        let key = Key::generate_pkcs8()?.1.secret_pkcs8_der().to_vec().into();
        host.write(Command::SetAcmeKey { key }).await?;
    }
    let der = PrivatePkcs8KeyDer::from(stored().unwrap_or_default());
    let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
    let builder = Account::builder_with_http(Box::new(authority.clone()));
    // A server may create two accounts for requests that arrive together.
    let _alone = host.signing_in.lock().await;
    Ok(builder.create_from_key(key, host.settings.directory.clone()).await?.0)
}

async fn begin(host: &Host, account: &Account, doubted: bool) -> Result<Order, Failure> {
    host.note(OrderStep::Begin { directory: host.settings.directory.clone(), doubted }).await?;
    let order = new_order(host, account).await.map_err(Failure::from);
    if matches!(order, Err(Failure::Passing(_))) {
        host.note(OrderStep::Unopened).await?;
    }
    let order = order?;
    host.note(OrderStep::Opened { url: order.url().to_owned() }).await?;
    Ok(order)
}

/// Names the certificate that is renewed, which exempts the order from limits (RFC 9773).
async fn new_order(host: &Host, account: &Account) -> Result<Order, Error> {
    let names = [Identifier::Dns(host.name.clone())];
    let issued = host.record().issued.clone().filter(|it| it.directory == host.settings.directory);
    if let Some(leaf) = issued.and_then(|it| Leaf::of(&it.pem).ok())
        && let Ok(id) = CertificateIdentifier::try_from(&leaf.der)
    {
        match account.new_order(&NewOrder::new(&names).replaces(id)).await {
            Err(Error::Other(error)) if error.is::<Unavailable>() => {
                return Err(Error::Other(error));
            }
            Err(Error::Api(problem)) if problem.status == Some(429) => return Err(problem.into()),
            // The authority lacks the extension, or a failed order has replaced the certificate.
            Err(_) => {}
            order => return order,
        }
    }
    account.new_order(&NewOrder::new(&names)).await
}

async fn complete(
    host: &Host,
    order: &mut Order,
    doubted: bool,
) -> Result<IssuedCertificate, Failure> {
    if order.state().status == OrderStatus::Pending {
        answer_challenge(host, order, doubted).await?;
        let polled = order.poll_ready(&POLLS).await;
        if order.state().status != OrderStatus::Invalid {
            polled?;
        }
    }
    if order.state().status == OrderStatus::Invalid {
        let (Failure::Passing(problem) | Failure::Final(problem)) = refusal(order).await;
        return Err(Failure::Final(problem));
    }
    let key = private_key(host).await?;
    if order.state().status == OrderStatus::Ready {
        let mut request = CertificateParams::new([host.name.clone()])?;
        request.distinguished_name = DistinguishedName::new();
        order.finalize_csr(request.serialize_request(&KeyPair::from_pem(&key)?)?.der()).await?;
    }
    let pem = format!("{}\n{key}", order.poll_certificate(&POLLS).await?).into_bytes().into();
    let Leaf { begins, expires, .. } = Leaf::serving(&pem, &host.name)
        .map_err(|why| Failure::Final(format!("the answer of the authority {why}")))?;
    let lifetime = expires.since(begins);
    // With a clock that is far ahead, every new certificate would be due at once.
    let renews = (expires - lifetime / 3).max(host.core.clock.now() + lifetime / 10);
    let directory = host.settings.directory.clone();
    Ok(IssuedCertificate { pem, directory, begins, expires, renews })
}

/// Gives the edges the token, and then asks the authority to fetch it.
async fn answer_challenge(host: &Host, order: &mut Order, doubted: bool) -> Result<(), Failure> {
    let mut all = order.authorizations();
    let first = all.next().await.transpose()?;
    let Some(mut pending) = first.filter(|it| it.status == AuthorizationStatus::Pending) else {
        return Ok(());
    };
    let missing = || Failure::Final("the authority offers no HTTP-01 challenge".to_owned());
    let mut challenge = pending.challenge(ChallengeType::Http01).ok_or_else(missing)?;
    let (token, answer) = (challenge.token.clone(), challenge.key_authorization());
    if challenge.status != ChallengeStatus::Pending {
        return Ok(());
    }
    host.note(OrderStep::Challenge { token: token.clone(), answer: answer.as_str().into() })
        .await?;
    host.core.wait_for_edges(EDGES_WITHIN).await;
    if !doubted {
        // An edge whose daemon is away still answers, but without the token.
        let state = host.core.store.view();
        Visit::of(&state, &host.name).await?.challenge(&token, answer.as_str()).await?;
    }
    Ok(challenge.set_ready().await?)
}

/// Returns why an order is invalid. Its challenge knows more than the order itself.
async fn refusal(order: &mut Order) -> Failure {
    let mut problem = order.state().error.clone();
    if let Some(Ok(authorization)) = order.authorizations().next().await {
        problem = authorization.challenges.iter().find_map(|it| it.error.clone()).or(problem);
    }
    let unexplained = || Failure::Final("the authority has cancelled the order".to_owned());
    problem.map_or_else(unexplained, |problem| Error::Api(problem).into())
}

/// Returns the key of the order as PEM, and first stores one if it has none.
async fn private_key(host: &Host) -> Result<String, Failure> {
    let key =
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem().into_bytes().into();
    host.note(OrderStep::Sign { key }).await?;
    let stored = host.record().order.clone().and_then(|order| order.key);
    Ok(stored.map(|key| weft_identity::pem::characters(key.bytes())).unwrap_or_default())
}

/// Moves the renewal into the window that the authority suggests (RFC 9773), and returns the time
/// after which to ask again; `None` without a suggestion.
pub(super) async fn follow_advice(host: &Host) -> Option<Duration> {
    let issued = host.record().issued.clone()?;
    let leaf = Leaf::of(&issued.pem).ok()?;
    let id = CertificateIdentifier::try_from(&leaf.der).ok()?;
    let account = account(host, &Authority::new(&host.settings.ca).await.ok()?).await.ok()?;
    let (advice, again) = account.renewal_info(&id).await.ok()?;
    let window = advice.suggested_window;
    let (start, end) = (model_time(window.start.into()), model_time(window.end.into()));
    if start < end && end < issued.expires && !(start..=end).contains(&issued.renews) {
        host.note(OrderStep::Renews(start + end.since(start).mul_f64(rand::random())))
            .await
            .ok()?;
    }
    Some(again)
}
