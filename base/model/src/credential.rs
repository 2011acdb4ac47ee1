//! The list of everything that gives access to the cluster. Listing, the gate, the rotation of the
//! root and a restore all read it.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

use crate::{
    State, Time,
    object::{ClientCertificate, Cluster},
    root::Secret,
    spec::Role,
    team::{User, UserLogin},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credential {
    pub kind: Kind,
    /// The name of the client, user or device, or the role of a join token.
    pub holder: String,
    pub expires: Option<Time>,
    pub validity: Validity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Certificate,
    Key,
    Invitation,
    /// The certificate that a person got for an invitation.
    Login,
    JoinToken,
    /// A join token with a limit of time or uses.
    LimitedToken,
    Device,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    Valid,
    /// It ends with the rotation of the root that is in progress.
    Ending,
    /// A login without a record, which may be older than a rotation.
    Unknown,
    Expired,
    Revoked,
    /// Its root has been replaced.
    Rotated,
}

impl Kind {
    pub fn word(self) -> &'static str {
        match self {
            Self::Certificate => "client certificate",
            Self::Key => "key",
            Self::Invitation => "invitation",
            Self::Login => "login",
            Self::JoinToken | Self::LimitedToken => "join token",
            Self::Device => "device",
        }
    }
}

impl Validity {
    pub fn word(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Ending => "ending",
            Self::Unknown => "unknown",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Rotated => "rotated",
        }
    }

    pub fn gives_access(self) -> bool {
        matches!(self, Self::Valid | Self::Ending | Self::Unknown)
    }
}

impl Credential {
    fn new(kind: Kind, holder: &str, expires: Option<Time>, validity: Validity, now: Time) -> Self {
        let has_expired = validity.gives_access() && expires.is_some_and(|end| end <= now);
        let validity = if has_expired { Validity::Expired } else { validity };
        Self { kind, holder: holder.to_owned(), expires, validity }
    }

    /// Returns the command that gives the holder a new one.
    pub fn renewal(&self) -> String {
        let verb = match self.kind {
            Kind::Certificate => "cluster client-cert",
            Kind::Key | Kind::Invitation | Kind::Login => "user renew",
            Kind::JoinToken => "cluster join-token",
            Kind::LimitedToken => "cluster join-token --ttl DURATION",
            Kind::Device => "device add",
        };
        format!("weft {verb} {}", self.holder)
    }

    /// Returns the command that ends it.
    pub fn revocation(&self) -> String {
        let verb = match self.kind {
            Kind::Certificate => "cluster client-cert --revoke",
            Kind::Key | Kind::Invitation | Kind::Login => "user rm",
            Kind::JoinToken => "cluster join-token --rotate",
            Kind::LimitedToken => "cluster join-token --revoke TOKEN",
            Kind::Device => "device rm",
        };
        format!("weft {verb} {}", self.holder)
    }
}

fn derive(root_key: &str, user_id: &str) -> Secret {
    let mac = Hmac::<Sha256>::new_from_slice(root_key.as_bytes()).expect("a key has any length");
    let whole = mac.chain_update("user ").chain_update(user_id).finalize().into_bytes();
    std::array::from_fn(|at| whole[at])
}

impl Cluster {
    /// Returns the secret of a new key or invitation. It is derived, so that a repeated request gets
    /// the same one, and so it must end with its root.
    pub fn user_secret(&self, user_id: &str) -> Secret {
        derive(self.root_rotation.as_ref().map_or(&self.root_key, |next| &next.key), user_id)
    }

    /// Returns the record of a certificate that has just been signed for a person.
    pub fn user_login(&self, expires: Time) -> UserLogin {
        let root =
            self.root_rotation.as_ref().map_or(&self.root_certificate, |next| &next.certificate);
        UserLogin { root: Sha256::digest(root).into(), expires }
    }

    fn validity_under_current_root(&self) -> Validity {
        if self.root_rotation.is_some() { Validity::Ending } else { Validity::Valid }
    }

    fn validity_of(&self, user: &User) -> Validity {
        let is_of = |certificate: &str, key: &str| match (&user.token, &user.login) {
            (Some(token), _) => token.digest[..] == Sha256::digest(derive(key, &user.id))[..],
            (None, Some(login)) => login.root[..] == Sha256::digest(certificate)[..],
            (None, None) => false,
        };
        let is_unrecorded = user.token.is_none() && user.login.is_none();
        match &self.root_rotation {
            Some(next) if is_of(&next.certificate, &next.key) => Validity::Valid,
            None if is_unrecorded && !self.former_roots.is_empty() => Validity::Unknown,
            _ if is_unrecorded || is_of(&self.root_certificate, &self.root_key) => {
                self.validity_under_current_root()
            }
            _ => Validity::Rotated,
        }
    }
}

impl State {
    pub fn credentials(&self, now: Time) -> Vec<Credential> {
        let Some(cluster) = self.cluster() else { return Vec::new() };
        let mut all = Vec::from_iter(self.users().map(|user| self.credential_of(user, now)));
        for client in self.clients().filter(|client| client.serial != ClientCertificate::UNLISTED) {
            let validity = match client.revoked {
                Some(_) => Validity::Revoked,
                None if client.former_root => Validity::Ending,
                None => Validity::Valid,
            };
            all.push(Credential::new(
                Kind::Certificate,
                &client.name,
                Some(client.expires),
                validity,
                now,
            ));
        }
        let minted = cluster.tokens.extra.iter().filter(|token| token.uses != Some(0));
        let minted = minted.map(|token| (Kind::LimitedToken, token.role, token.expires));
        let permanent = [Role::Manager, Role::Worker].map(|role| (Kind::JoinToken, role, None));
        for (kind, role, expires) in permanent.into_iter().chain(minted) {
            let role = if role == Role::Manager { "manager" } else { "worker" };
            all.push(Credential::new(
                kind,
                role,
                expires,
                cluster.validity_under_current_root(),
                now,
            ));
        }
        for (external, device) in self.devices().filter(|(_, device)| !device.removed) {
            all.push(Credential::new(
                Kind::Device,
                &external.name,
                device.expires,
                Validity::Valid,
                now,
            ));
        }
        all.sort_by(|a, b| (a.kind, &a.holder, a.expires).cmp(&(b.kind, &b.holder, b.expires)));
        all
    }

    pub fn credential_of(&self, user: &User, now: Time) -> Credential {
        let (kind, expires) = match &user.token {
            Some(token) if token.is_key => (Kind::Key, Some(token.expires)),
            Some(token) => (Kind::Invitation, Some(token.expires)),
            None => (Kind::Login, user.login.as_ref().map(|login| login.expires)),
        };
        let validity =
            self.cluster().map_or(Validity::Unknown, |cluster| cluster.validity_of(user));
        Credential::new(kind, &user.name, expires, validity, now)
    }

    /// Returns the credentials for the API that were issued during the rotation in progress.
    pub fn credentials_of_next_root(&self, now: Time) -> Vec<Credential> {
        let is_rotating = self.cluster().is_some_and(|cluster| cluster.root_rotation.is_some());
        let mut issued = self.credentials(now);
        issued.retain(|credential| {
            is_rotating && credential.validity == Validity::Valid && credential.kind != Kind::Device
        });
        issued
    }

    /// Returns the credentials whose holders lose the API when the rotation of the root completes.
    pub fn ending_credentials(&self, now: Time) -> Vec<Credential> {
        let mut ending = self.credentials(now);
        let unrenewed = std::collections::BTreeSet::from_iter(
            self.clients_of_former_root().map(|client| &client.name),
        );
        ending.retain(|credential| {
            credential.validity == Validity::Ending
                && match credential.kind {
                    Kind::Certificate => unrenewed.contains(&credential.holder),
                    Kind::Key | Kind::Invitation | Kind::Login => true,
                    Kind::JoinToken | Kind::LimitedToken | Kind::Device => false,
                }
        });
        ending
    }
}
