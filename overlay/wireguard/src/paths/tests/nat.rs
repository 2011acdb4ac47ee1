//! Routers that translate addresses as Linux does.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

/// Life of an entry without packets (`nf_conntrack_udp_timeout`).
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Open,
    Firewall,
    OneToOne,
    Forwarded,
    Home,
    /// A home router that tracks the packets for itself, because it has no input filter.
    Unfiltered,
    Symmetric,
    Double,
    NoUdp,
}

impl Kind {
    pub const ALL: [Self; 9] = [
        Self::Open,
        Self::Firewall,
        Self::OneToOne,
        Self::Forwarded,
        Self::Home,
        Self::Unfiltered,
        Self::Symmetric,
        Self::Double,
        Self::NoUdp,
    ];

    pub fn is_reachable(self) -> bool {
        matches!(self, Self::Open | Self::OneToOne | Self::Forwarded)
    }

    /// Returns the number of routers between a host and the internet.
    pub fn routers(self) -> u8 {
        match self {
            Self::Open | Self::Firewall => 0,
            Self::Double => 2,
            _ => 1,
        }
    }
}

struct Flow {
    /// `None` for a flow that ends at the router.
    inside: Option<SocketAddr>,
    port: u16,
    remote: SocketAddr,
    used: Instant,
}

pub struct Router {
    pub kind: Kind,
    pub outside: IpAddr,
    flows: Vec<Flow>,
    last_port: u16,
}

impl Router {
    pub fn new(kind: Kind, outside: IpAddr) -> Self {
        Self { kind, outside, flows: Vec::new(), last_port: 1024 }
    }

    pub fn forget(&mut self) {
        self.flows.clear();
    }

    /// Returns the source of a packet after translation.
    pub fn leave(&mut self, from: SocketAddr, to: SocketAddr, now: Instant) -> Option<SocketAddr> {
        self.flows.retain(|flow| now - flow.used < TIMEOUT);
        if self.kind == Kind::NoUdp {
            return None;
        }
        let is_this = |flow: &Flow| flow.inside == Some(from) && flow.remote == to;
        if !self.flows.iter().any(is_this) {
            let is_taken = self.flows.iter().any(|it| it.port == from.port() && it.remote == to);
            self.last_port += 1;
            let keeps_port = !is_taken && self.kind != Kind::Symmetric;
            let port = if keeps_port { from.port() } else { self.last_port };
            self.flows.push(Flow { inside: Some(from), port, remote: to, used: now });
        }
        let flow = self.flows.iter_mut().find(|flow| is_this(flow))?;
        flow.used = now;
        Some((self.outside, flow.port).into())
    }

    /// Returns the host that gets a packet. `first` is that of forwarded ports.
    pub fn enter(
        &mut self,
        from: SocketAddr,
        port: u16,
        first: IpAddr,
        now: Instant,
    ) -> Option<SocketAddr> {
        self.flows.retain(|flow| now - flow.used < TIMEOUT);
        if let Some(flow) = self.flows.iter_mut().find(|it| it.port == port && it.remote == from) {
            flow.used = now;
            return flow.inside;
        }
        if self.kind == Kind::Unfiltered {
            self.flows.push(Flow { inside: None, port, remote: from, used: now });
        }
        self.kind.is_reachable().then_some((first, port).into())
    }
}
