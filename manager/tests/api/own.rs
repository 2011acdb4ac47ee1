//! Tests of managers that renew their own expired certificate, including one that was removed
//! meanwhile.

use std::time::{Duration, SystemTime};

use crate::support::describe;
use weft_identity::Identity;
use weft_manager::{
    ca::{Authority, OwnError, Subject, sign_own},
    clock::{model_time, system_time},
    gate::{Caller, Credential, Denied, admit, rule_of},
    manager::new_cluster,
};
use weft_model::{
    ClusterId, Command, NodeId, Proposal, State, Time,
    command::{Force, NewNode},
    object::ClusterSpec,
    spec::{NodeSpec, Role},
};

const DAY: Duration = Duration::from_secs(24 * 3600);
const HOUR: Duration = Duration::from_secs(3600);

/// A cluster of two managers and a worker that was powered off a day ago.
struct Fixture {
    state: State,
    authority: Authority,
    powered_off: Time,
}

fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 32])
}

fn new_node(n: u8, role: Role) -> NewNode {
    let description = describe(&format!("n{n}"), ([127, 0, 0, 1], n.into()).into());
    NewNode { id: id(n), spec: NodeSpec { role, ..NodeSpec::default() }, description }
}

impl Fixture {
    fn new() -> Self {
        let cluster = ClusterId::from_bytes([7; 32]);
        let powered_off = model_time(SystemTime::now() - DAY);
        let made = system_time(powered_off) - HOUR;
        let authority = Authority::create(&cluster.to_string(), made).unwrap();
        let spec = ClusterSpec { certificate_expiry: HOUR, ..ClusterSpec::default() };
        let cluster = new_cluster(cluster, &authority, spec, powered_off);
        let tokens = cluster.tokens.clone();
        let mut fixture = Self { state: State::default(), authority, powered_off };
        let (node, secret) = (new_node(1, Role::Manager), tokens.manager);
        fixture.write(Command::CreateCluster { cluster: Box::new(cluster), node });
        fixture.write(Command::AddNode { node: new_node(2, Role::Manager), secret });
        fixture.write(Command::AddNode { node: new_node(3, Role::Worker), secret: tokens.worker });
        fixture
    }

    fn write(&mut self, command: Command) {
        let (index, now) = (self.state.revision() + 1, self.powered_off);
        let proposal = Proposal { request: None, now, commands: vec![command], note: None };
        self.state.apply(index, &proposal).into_result().unwrap();
    }

    /// Returns the node's certificate, which has expired.
    fn expired(&self, n: u8) -> Identity {
        let subject = Subject { role: weft_identity::Role::Manager, node_id: id(n).to_string() };
        let issued = system_time(self.powered_off) - HOUR / 2;
        self.authority.issue_identity(&subject, HOUR, issued).unwrap()
    }

    /// Returns the caller that managers with this state see.
    fn judge(&self, identity: &Identity) -> Result<Caller, Denied> {
        let credential = Credential::of_peer(identity.subject(), "");
        let cluster = self.state.cluster().unwrap().id.to_string();
        let rule = rule_of("/weft.v1.RaftService/Call").unwrap();
        admit(rule, &credential, Some(&cluster), Some(&self.state))
    }
}

#[test]
fn a_manager_renews_its_expired_certificate() {
    let fixture = Fixture::new();
    let now = SystemTime::now();
    let expired = fixture.expired(2);
    assert!(!expired.subject().is_valid_at(now));
    let own = sign_own(&fixture.state, &expired, now).unwrap();
    assert!(own.subject().is_valid_at(now) && own.subject().is_valid_at(now + HOUR / 2));
    assert!(!own.subject().is_valid_at(now + HOUR + Duration::from_secs(1)));
    assert_eq!(fixture.judge(&own), Ok(Caller::Manager(id(2))));
}

#[test]
fn a_removed_managers_own_certificate_is_refused() {
    let fixture = Fixture::new();
    let own = sign_own(&fixture.state, &fixture.expired(2), SystemTime::now()).unwrap();
    // The other managers removed it right after it was powered off; nothing else was written since.
    let mut others = Fixture { state: fixture.state.clone(), ..fixture };
    let spec = NodeSpec { role: Role::Worker, ..NodeSpec::default() };
    let demote = Command::UpdateNode { id: id(2), expect: None, spec };
    others.write(demote);
    let denied = Denied::NotAllowed { caller: "worker", method: "/weft.v1.RaftService/Call" };
    assert_eq!(others.judge(&own), Err(denied));
    others.write(Command::RemoveNode { id: id(2), force: Force::Yes });
    assert_eq!(others.judge(&own), Err(Denied::NotMember { node: id(2).to_string() }));
}

#[test]
fn only_managers_can_renew_their_own_certificate() {
    let fixture = Fixture::new();
    let now = SystemTime::now();
    let refused = |expired: &Identity, state: &State| sign_own(state, expired, now).unwrap_err();
    for (n, who) in [(3, "a worker"), (9, "no member")] {
        let error = refused(&fixture.expired(n), &fixture.state);
        assert!(matches!(error, OwnError::NotManager { .. }), "{who}");
    }
    assert!(matches!(refused(&fixture.expired(2), &State::default()), OwnError::NoCluster));
    let other = Fixture::new();
    assert!(matches!(refused(&other.expired(2), &fixture.state), OwnError::Certificate(_)));
}
