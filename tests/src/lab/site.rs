//! Networks behind routers, as clouds, offices and homes have them.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use weft_lab::{Layout, Nat, cluster_ports};

use super::{Lab, namespaces::Namespaces, switch};

/// A network with its router. All sites behind NAT use 172.31.0.0/24, the others 198.19.N.0/24.
pub struct Site<'a> {
    lab: &'a Lab,
    site: weft_lab::Site,
    _routers: Vec<Namespaces>,
}

impl Lab {
    /// Creates site `number` as a cloud, in which hosts without a [mapped](Site::map) address share
    /// that of the router.
    pub fn site(&self, number: usize) -> Site<'_> {
        self.site_of(number, Nat::OneToOne)
    }

    /// Creates site `number`, from 1 to 50, whose router has the address 10.99.0.(200 + number).
    /// The switch stands for the internet.
    pub fn site_of(&self, number: usize, nat: Nat) -> Site<'_> {
        let number = u8::try_from(number).expect("a number up to 50");
        let gateway = if nat.translates() { [172, 31, 0, 1] } else { [198, 19, number, 1] };
        let layout = Layout {
            nat,
            port: format!("site{number}"),
            uplink: Ipv4Addr::new(10, 99, 0, 200 + number),
            gateway: Ipv4Net::new_assert(gateway.into(), 24),
        };
        let (switch, mut routers) = (switch::segment(&self.switch), Vec::new());
        let router = |name: &str| {
            let router = Namespaces::new(name, &self.dir, self.cgroups.child(name));
            let pid = router.pid();
            routers.push(router);
            Ok(pid)
        };
        let site =
            switch.route().and_then(|()| weft_lab::Site::at(switch, layout, router)?.create());
        Site { lab: self, site: site.expect("a site can be created"), _routers: routers }
    }
}

impl Site<'_> {
    /// Moves host `n` into the site at [`Self::address`], and maps it or forwards the ports of a
    /// cluster to it if the router is of that kind. Returns the address that others see.
    pub fn add(&self, n: usize) -> String {
        let (own, Layout { nat, uplink, .. }) = (self.address(n), &self.site.layout);
        self.place(n, &own);
        match nat {
            Nat::Open | Nat::Firewall => own,
            Nat::OneToOne => {
                let public = format!("198.51.100.{n}");
                self.map(&own, &public);
                public
            }
            Nat::Forwarded => {
                self.site.forward(&cluster_ports(2377), ip(&own)).expect("the ports are free");
                uplink.to_string()
            }
            _ => uplink.to_string(),
        }
    }

    /// Returns the address that [`Self::add`] gives to host `n`. It ends with 10 + `n`.
    pub fn address(&self, n: usize) -> String {
        let [a, b, c, _] = self.site.layout.gateway.addr().octets();
        format!("{a}.{b}.{c}.{}", 10 + n)
    }

    /// Moves host `n` into the site, at an address such as 172.31.0.10.
    pub fn place(&self, n: usize, private: &str) {
        let (lan, port) = (self.site.lan, switch::port(n));
        let mut router = lan.network().expect("the router runs");
        switch::network(&self.lab.switch).move_link(&port, &router).expect("a host of the switch");
        router.plug(&port, lan.bridge).expect("the port has moved");
        let script = format!(
            "set -e; ip -6 route flush default; ip addr flush dev eth0
             ip addr add {private}/24 dev eth0; ip route replace default via {}",
            lan.gateway.addr()
        );
        self.lab.host(n).sh(&script).ok();
    }

    /// Gives a private address a public one, in place of the one that it had.
    pub fn map(&self, private: &str, public: &str) {
        self.site.map(ip(private), ip(public)).expect("the public address is free");
        self.forget();
    }

    /// Makes the routers forget all connections and their translations.
    pub fn forget(&self) {
        self.site.forget().expect("the routers run");
    }

    /// Drops all packets from and to the site, until [`Lab::heal`].
    pub fn cut(&self) {
        switch::network(&self.lab.switch)
            .cut(&self.site.layout.port)
            .expect("a rule in the switch");
    }
}

fn ip(text: &str) -> Ipv4Addr {
    text.parse().expect("an IPv4 address")
}
