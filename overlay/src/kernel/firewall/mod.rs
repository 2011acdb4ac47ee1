//! Other firewalls of the host, in nftables or in legacy iptables.
//!
//! `foreign` reads their chains in nftables, `ending` interprets their rules, [`legacy`] keeps our
//! exception in iptables, and [`probe`] sends packets through them. Our exception in nftables
//! (`forward_accept`) is a kernel object like any other.

mod checkpoints;
mod ending;
pub(super) mod foreign;
mod forward_accept;
pub mod legacy;
pub mod probe;

use std::fmt;
use std::ops::Range;

use super::KernelError;
use super::socket::Socket;
use ending::Rules;

/// Priorities of the forward hook at which packets have our mark; see `host.nft`.
pub(crate) const MARKED: Range<i32> = -9..300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    Input,
    Forward,
}

/// The program that adds a rule to a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Nft,
    /// With the name of the program.
    Iptables(&'static str),
    Ufw,
    Firewalld,
    /// Only the process that has created the table may change it.
    Owned,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// `ip`, `ip6` or `inet`.
    pub family: &'static str,
    pub table: String,
    pub name: String,
    pub priority: i32,
    pub syntax: Syntax,
    /// Whether it refuses the packets that no rule matches, and has no exception for ours.
    pub refuses: bool,
    /// Whether the daemon adds that exception by itself.
    pub is_kept_open: bool,
}

impl Chain {
    /// Describes a chain with priority 0. `syntax` applies unless a known firewall has the rules.
    fn new(family: &'static str, table: &str, rules: &Rules, syntax: Syntax) -> Self {
        let syntax = match syntax {
            _ if table == "firewalld" || rules.is_firewalld() => Syntax::Firewalld,
            _ if rules.is_ufw() => Syntax::Ufw,
            syntax => syntax,
        };
        Self {
            family,
            table: table.to_owned(),
            name: rules.base.clone(),
            priority: 0,
            syntax,
            refuses: rules.refusal().is_some(),
            is_kept_open: rules.exception().is_some(),
        }
    }

    /// Returns whether the chain sees packets of IPv6, or else of IPv4.
    pub fn sees(&self, ipv6: bool) -> bool {
        self.family != if ipv6 { "ip" } else { "ip6" }
    }

    /// Returns whether forwarded packets have our mark in this chain.
    pub fn sees_mark(&self) -> bool {
        MARKED.contains(&self.priority)
    }

    /// Returns the name by which the administrator knows the firewall.
    pub fn firewall(&self) -> &'static str {
        match self.syntax {
            Syntax::Nft | Syntax::Owned => "nftables",
            Syntax::Iptables(program) => program,
            Syntax::Ufw => "ufw",
            Syntax::Firewalld => "firewalld",
        }
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.family, self.table, self.name)
    }
}

/// Returns the chains of other firewalls on a hook of IPv4 and IPv6. Blocks.
pub fn chains(hook: Hook) -> Result<Vec<Chain>, KernelError> {
    let found = foreign::read(&mut Socket::open(libc::NETLINK_NETFILTER)?, hook)?;
    let mut chains: Vec<Chain> = found.iter().map(foreign::Foreign::chain).collect();
    chains.extend(legacy::chains(hook)?);
    Ok(chains)
}
