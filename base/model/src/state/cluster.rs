//! Cluster settings and join tokens.

use std::{sync::Arc, time::Duration};

use super::{Rule, State, expect_version};
use crate::{
    command::{Applied, NewNode},
    object::{Cluster, ClusterSpec, ExtraToken, Secret},
    rejected::Rejected,
    spec::{Field, Invalid, Role},
    tunnel::LANES_MAX,
};

/// Largest first port: the ports of all tunnels of two key generations follow it.
const WIREGUARD_PORT_MAX: u16 = u16::MAX - 2 * LANES_MAX;
/// Minimum period of key rotations: they take seconds, and would never pause with a shorter one.
const KEY_ROTATION_MIN: Duration = Duration::from_secs(60);
const CERTIFICATE_EXPIRY_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Maximum number of additional tokens; expired ones are deleted first.
const EXTRA_TOKENS_MAX: usize = 1_000;

impl State {
    pub(super) fn create_cluster(
        &mut self,
        cluster: &Cluster,
        node: &NewNode,
    ) -> Result<Applied, Rejected> {
        if let Some(present) = &self.cluster {
            return Err(Rejected::Exists {
                kind: "cluster".to_owned(),
                name: present.id.short(),
                id: present.id.to_string(),
            });
        }
        check_spec(&cluster.spec)?;
        self.cluster = Some(Arc::new(cluster.clone()));
        if self.follows_at(cluster.founded, Rule::ClusterStartsAtItsLevel) {
            self.level = cluster.founded;
        }
        self.insert_node(node)?;
        Ok(Applied::of(cluster.id))
    }

    pub(super) fn update_cluster(
        &mut self,
        expect: Option<u64>,
        spec: &ClusterSpec,
    ) -> Result<Applied, Rejected> {
        let found = self.require_cluster()?;
        expect_version("cluster", &found.id.short(), expect, found.meta.version)?;
        check_spec(spec)?;
        if found.spec.data_path_port != spec.data_path_port
            && self.networks().any(|network| !network.spec.is_default())
        {
            return Err(Rejected::Forbidden {
                what: "the data path port cannot be changed".to_owned(),
                why: "there are networks".to_owned(),
                hint: "remove the networks first".to_owned(),
            });
        }
        let may_move = self.follows(Rule::WireguardPortMoves);
        if may_move
            && found.spec.wireguard_port != spec.wireguard_port
            && self.publishes_near(spec.wireguard_port)
        {
            let error = Invalid::new(
                Field::WireguardPort,
                spec.wireguard_port,
                "a service publishes one of its ports",
            );
            return Err(error
                .hint("choose another one; weft service ls shows those in use")
                .into());
        }
        let encrypted = self.networks().find(|network| network.encrypted && !may_move);
        if let Some(network) =
            encrypted.filter(|_| found.spec.wireguard_port != spec.wireguard_port)
        {
            return Err(Rejected::Forbidden {
                what: "the WireGuard port cannot be changed".to_owned(),
                why: format!("network {} is encrypted", network.spec.name),
                hint: "remove the encrypted networks first".to_owned(),
            });
        }
        if !spec.allow_faults {
            self.faults = Default::default();
        }
        self.change_cluster(|cluster| cluster.spec = spec.clone())
    }

    pub(super) fn rotate_token(&mut self, role: Role, secret: Secret) -> Result<Applied, Rejected> {
        self.change_cluster(|cluster| match role {
            Role::Worker => cluster.tokens.worker = secret,
            Role::Manager => cluster.tokens.manager = secret,
        })
    }

    pub(super) fn mint_token(&mut self, token: &ExtraToken) -> Result<Applied, Rejected> {
        let now = self.now;
        let extra = &self.require_cluster()?.tokens.extra;
        let valid = extra.iter().filter(|token| token.expires.is_none_or(|at| at > now)).count();
        if valid >= EXTRA_TOKENS_MAX {
            return Err(Rejected::Exhausted {
                pool: "join tokens".to_owned(),
                detail: format!("{valid} of {EXTRA_TOKENS_MAX} have not expired"),
                hint: "wait until some have expired, or use the permanent token".to_owned(),
            });
        }
        let keeps = self.keeps_expired(extra.len());
        self.change_cluster(|cluster| {
            cluster.tokens.extra.retain(|token| keeps || token.expires.is_none_or(|at| at > now));
            cluster.tokens.extra.push(token.clone());
        })
    }

    pub(super) fn revoke_token(&mut self, secret: &Secret) -> Result<Applied, Rejected> {
        self.change_cluster(|cluster| cluster.tokens.extra.retain(|token| token.secret != *secret))
    }

    /// Returns the role that a token grants. All invalid tokens get the same error.
    pub fn role_of_token(&self, secret: &Secret) -> Result<Role, Rejected> {
        let tokens = &self.require_cluster()?.tokens;
        // Compares all bytes, so that the time does not reveal how many match.
        let same = |other: &Secret| {
            other.iter().zip(secret).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
        };
        let permanent = [(&tokens.worker, Role::Worker), (&tokens.manager, Role::Manager)];
        let extra = tokens.extra.iter().filter(|token| {
            token.expires.is_none_or(|at| at > self.now) && token.uses.is_none_or(|uses| uses > 0)
        });
        permanent
            .into_iter()
            .chain(extra.map(|token| (&token.secret, token.role)))
            .filter(|(other, _)| same(other))
            .fold(None, |_, (_, role)| Some(role))
            .ok_or(Rejected::Token)
    }

    /// Counts a use of the token, if its number of uses is limited.
    pub(super) fn use_token(&mut self, secret: &Secret) -> Result<Applied, Rejected> {
        self.change_cluster(|cluster| {
            for token in cluster.tokens.extra.iter_mut().filter(|t| t.secret == *secret) {
                token.uses = token.uses.map(|uses| uses.saturating_sub(1));
            }
        })
    }

    pub(super) fn change_cluster(
        &mut self,
        change: impl FnOnce(&mut Cluster),
    ) -> Result<Applied, Rejected> {
        let mut cluster = Cluster::clone(self.require_cluster()?);
        change(&mut cluster);
        cluster.meta.touch(self.now);
        let id = cluster.id;
        self.cluster = Some(Arc::new(cluster));
        Ok(Applied::of(id))
    }
}

impl ClusterSpec {
    /// Validates settings given by an administrator.
    pub fn check(&self) -> Result<(), Invalid> {
        check_spec(self)?;
        if self.certificate_expiry > CERTIFICATE_EXPIRY_MAX {
            let value = format!("{} s", self.certificate_expiry.as_secs());
            return Err(Invalid::new(Field::CertExpiry, value, "at most 87600h, ten years"));
        }
        Ok(())
    }
}

fn check_spec(spec: &ClusterSpec) -> Result<(), Invalid> {
    if spec.pools.is_empty() {
        return Err(Invalid::new(Field::DefaultAddrPool, "", "at least one pool is required"));
    }
    for (index, pool) in spec.pools.iter().enumerate() {
        if pool.trunc() != *pool {
            return Err(Invalid::new(Field::DefaultAddrPool, pool, "has host bits set")
                .hint(format!("did you mean {}?", pool.trunc())));
        }
        if let Some(other) = spec.pools[..index].iter().find(|p| weft_ipam::overlaps(**p, *pool)) {
            let reason = format!("overlaps the pool {other}");
            return Err(Invalid::new(Field::DefaultAddrPool, pool, reason));
        }
        let longest = pool.max_prefix_len() - 3;
        if spec.subnet_size < pool.prefix_len() || spec.subnet_size > longest {
            let reason = format!("must be from {} to {longest} for {pool}", pool.prefix_len());
            return Err(Invalid::new(Field::DefaultAddrPoolMaskLength, spec.subnet_size, reason));
        }
    }
    if !(1024..=49_151).contains(&spec.data_path_port) {
        let reason = "must be from 1024 to 49151";
        return Err(Invalid::new(Field::DataPathPort, spec.data_path_port, reason));
    }
    if !(1024..=WIREGUARD_PORT_MAX).contains(&spec.wireguard_port) {
        let reason = format!("must be from 1024 to {WIREGUARD_PORT_MAX}");
        return Err(Invalid::new(Field::WireguardPort, spec.wireguard_port, reason));
    }
    if let Some(period) = spec.key_rotation.filter(|period| *period < KEY_ROTATION_MIN) {
        let value = format!("{} s", period.as_secs());
        return Err(Invalid::new(Field::KeyRotation, value, "at least 1m, or 0 for never"));
    }
    if spec.certificate_expiry.as_secs() < 3600 {
        let value = format!("{} s", spec.certificate_expiry.as_secs());
        return Err(Invalid::new(Field::CertExpiry, value, "at least 1h"));
    }
    Ok(())
}
