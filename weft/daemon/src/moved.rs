//! Announces a new address when the host has lost the advertised one, for example after a new DHCP
//! lease, and the original one when it is back.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
    time::Duration,
};

use tonic::Code;
use weft_identity::{HostPort, member_channel};
use weft_worker::host::facts::{self, FactError};

use super::{
    addresses,
    membership::{AddressSource, Member},
    node::{Joined, Node},
    public::keeps_majority,
};

/// Least time between checks of the host's addresses.
const INTERVAL: Duration = Duration::from_secs(2);
/// Timeout for a response from the node's former address.
const ANSWER: Duration = Duration::from_secs(2);

/// Addresses of the host to choose from.
#[derive(Debug, Default)]
struct Host {
    /// Interface and address.
    addresses: Vec<(String, IpAddr)>,
    /// Source address of packets to the managers.
    towards: Option<IpAddr>,
}

impl Host {
    fn look(managers: &[SocketAddr]) -> Result<Self, FactError> {
        let present = facts::addresses()?;
        let own = |ip: &IpAddr| present.iter().any(|(_, address)| address == ip);
        let towards = managers.iter().filter_map(addresses::source_towards).find(own);
        Ok(Self { addresses: present, towards })
    }

    /// Returns the address to use, or `None` if there is none yet. An interface that the user has
    /// chosen is never left: it may be a VPN, which encrypts the traffic and comes back.
    fn next(&self, current: IpAddr, chosen: &AddressSource) -> Option<IpAddr> {
        let has = |ip: &IpAddr| ip.is_loopback() || self.addresses.iter().any(|(_, own)| own == ip);
        let suits =
            |ip: &IpAddr| ip.is_ipv4() == current.is_ipv4() && !chosen.passed_over.contains(ip);
        let on_link = self.addresses.iter().filter(|(link, _)| *link == chosen.link);
        let on_link: Vec<IpAddr> = on_link.map(|(_, ip)| *ip).filter(suits).collect();
        let (current, towards) = (Some(current).filter(has), self.towards.filter(suits));
        let best = [current, towards].into_iter().flatten().find(|ip| on_link.contains(ip));
        let (best, any) = (chosen.original.filter(has).or(best), on_link.first().copied());
        match chosen.by_user {
            true => best.or(any).or(current),
            false => best.or(current).or(any).or(towards),
        }
    }
}

/// Returns the control and data path addresses to announce. `listen` is the address of the
/// cluster port.
fn find_addresses(member: &Member, listen: IpAddr) -> Option<(IpAddr, IpAddr)> {
    let host = match Host::look(&member.managers) {
        Ok(host) => host,
        Err(error) => {
            tracing::warn!(%error, "failed to read the addresses of this host");
            return None;
        }
    };
    let next = |current, chosen| host.next(current, chosen).unwrap_or(current);
    let control = match listen.is_unspecified() {
        true => next(member.address.ip(), &member.address_chosen),
        // The daemon does not listen on other addresses.
        false => member.address.ip(),
    };
    let follows = member.data_path == member.address.ip() && !member.data_path_chosen.by_user;
    let data_path =
        if follows { control } else { next(member.data_path, &member.data_path_chosen) };
    Some((control, data_path))
}

/// Announces new addresses when the current ones disappear, while the node is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    let mut before = None;
    let mut is_copy = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        let (changed, mut edits) = (facts::address_change(), joined.member_changes());
        let member = joined.member();
        let present = (member.address.ip(), member.data_path);
        let next =
            find_addresses(&member, node.listen_address().ip()).filter(|next| *next != present);
        // An address can disappear briefly, for example while a lease is renewed.
        if let Some(next) = next.filter(|next| before == Some(*next)) {
            // Otherwise a copy would take the place of its original at the next restart of that.
            is_copy = is_copy || (next.0 != present.0 && original_responds(&joined, &member).await);
            if is_copy {
                let reason = format!("node {} answers at {}", member.node.short(), member.address);
                node.worker().is_a_copy(&reason);
            } else {
                announce(&node, &joined, next).await;
            }
        }
        before = next;
        drop(node);
        // Without its addresses, the node also waits for routes.
        if next.is_none()
            && [present.0, present.1].iter().all(|ip| addresses::is_own(*ip).unwrap_or(false))
        {
            tokio::select! { () = changed => {} _ = edits.changed() => {} }
        }
    }
}

async fn announce(node: &Arc<Node>, joined: &Arc<Joined>, (control, data_path): (IpAddr, IpAddr)) {
    let member = joined.member();
    let former = member.address;
    let address = SocketAddr::new(control, former.port());
    let (known_as, announced) =
        (member.announced().address, member.public.address.unwrap_or(address));
    if announced != known_as && !keeps_majority(node, joined, known_as, announced).await {
        tracing::debug!(%address, "the other managers do not reach this host's new address");
        return;
    }
    let kept = node.update_member(joined, |member| {
        (member.address, member.data_path) = (address, data_path);
        member.manager_moved(known_as, announced);
    });
    if let Err(error) = kept {
        tracing::warn!(%error, "failed to save the new address of this node");
        return;
    }
    tracing::info!(%former, %address, %data_path, "address of this host changed; announcing the new one");
    node.worker().manager_moved(known_as, announced);
    node.refresh_description(joined).await;
}

/// Returns whether another machine with this node's certificate responds at the former address.
/// This host then has a copy of its state directory.
async fn original_responds(joined: &Joined, member: &Member) -> bool {
    let Ok(address) = member.address.to_string().parse::<HostPort>() else { return false };
    let channel = member_channel(&joined.identity, &address, &member.node.to_string());
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel);
    let asked = health.check(tonic_health::pb::HealthCheckRequest::default());
    match tokio::time::timeout(ANSWER, asked).await {
        Ok(Ok(_)) => true,
        // An error response also proves the certificate.
        Ok(Err(status)) => matches!(status.code(), Code::PermissionDenied | Code::Unimplemented),
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn lost_address_is_replaced_in_the_way_it_was_chosen() {
        let host = |addresses: &[(&str, &str)], towards: &str| Host {
            addresses: addresses
                .iter()
                .map(|(link, address)| ((*link).into(), ip(address)))
                .collect(),
            towards: towards.parse().ok(),
        };
        let (old, lease) = (ip("10.0.0.2"), ("eth0", "10.0.7.9"));
        let by = |by_user| AddressSource { link: "eth0".into(), by_user, ..Default::default() };
        let wifi = ("wlan0", "192.168.1.5");
        // Addresses, source address towards the managers, chosen by the user, expected address.
        let table = [
            (vec![("eth0", "10.0.0.2"), wifi], "192.168.1.5", false, Some("10.0.0.2")),
            (vec![lease, wifi], "192.168.1.5", false, Some("10.0.7.9")),
            (
                vec![("eth0", "fd00::2"), ("eth0", "10.0.7.8"), lease],
                "10.0.7.9",
                true,
                Some("10.0.7.9"),
            ),
            (vec![wifi], "192.168.1.5", false, Some("192.168.1.5")),
            (vec![wifi], "192.168.1.5", true, None),
            (vec![("eth0", "fd00::2")], "fd00::2", false, None),
            (vec![], "", false, None),
        ];
        for (addresses, towards, by_user, wanted) in table {
            let host = host(&addresses, towards);
            assert_eq!(host.next(old, &by(by_user)), wanted.map(ip), "{host:?} {by_user}");
        }
        let loopback = ip("127.0.0.1");
        assert_eq!(host(&[wifi], "192.168.1.5").next(loopback, &by(true)), Some(loopback));

        // A replacement ends with its cause.
        let original = AddressSource { original: Some(old), ..by(false) };
        assert_eq!(
            host(&[lease, ("eth0", "10.0.0.2")], "").next(ip(lease.1), &original),
            Some(old)
        );
        assert_eq!(host(&[lease, wifi], lease.1).next(ip(wifi.1), &original), Some(ip(lease.1)));
        assert_eq!(host(&[lease, wifi], wifi.1).next(ip(wifi.1), &by(true)), Some(ip(lease.1)));
        let one_of_two = AddressSource { passed_over: vec![ip(lease.1)], ..by(true) };
        assert_eq!(host(&[lease], lease.1).next(old, &one_of_two), None);
    }
}
