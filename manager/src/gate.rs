//! Authorization and forwarding, in front of every service.
//!
//! One layer handles all routes of both listeners, so that handlers need not know about
//! certificates, roles or forwarding. **Architecture invariant:** [`RULES`] alone decides who may
//! call a method; a method without a rule does not exist.

mod caller;
mod ending;
mod expected;
mod facts;
mod forward;
mod holdings;
mod layer;
mod managers;
mod person;
mod reason;
mod relay;
mod rules;
mod unlisted;

pub(crate) use caller::judge;
pub use caller::{Caller, Credential, Denied, Holder, Origin};
pub use facts::{ClusterFacts, ClusterFactsSource};
pub use layer::{AuthorizationLayer, AuthorizationService, Identities};
pub use managers::KnownManagers;
pub(crate) use person::ACTOR;
pub use rules::{CallTarget, Callers, RULES, Rule, Shape, Users, rule_of};

/// Decides whether a caller may call a method, by its rule and the state.
pub fn admit(
    rule: &Rule,
    credential: &Credential,
    cluster: Option<&str>,
    state: Option<&weft_model::State>,
) -> Result<Caller, Denied> {
    let caller = caller::judge(credential, cluster, state)?;
    if rule.admits(&caller) {
        return Ok(caller);
    }
    Err(match caller {
        Caller::Anonymous => Denied::NoCertificate,
        Caller::Removed(node) => Denied::NotMember { node: node.to_string() },
        Caller::User(ref user) if user.grant.is_some() => Denied::NoRight {
            user: user.name.clone(),
            right: match rule.users {
                rules::Users::With(right) | rules::Users::OnTask(right) => {
                    format!("{} STACK", right.flag())
                }
                rules::Users::OnIds | rules::Users::Closed => "--admin".to_owned(),
            },
        },
        Caller::Local
        | Caller::Manager(_)
        | Caller::Worker(_)
        | Caller::Client(_)
        | Caller::User(_)
        | Caller::Reader(_) => match rule.callers {
            Callers::LOCAL if Callers::API.admit(&caller) => {
                Denied::OnlyLocal { caller: caller.word(), method: rule.path }
            }
            _ => Denied::NotAllowed { caller: caller.word(), method: rule.path },
        },
    })
}
