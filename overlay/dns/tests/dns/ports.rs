//! SRV records of named ports, read back by an independent library.

use std::sync::Arc;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, RecordType};
use weft_dns::answer::{Answer, Transport};
use weft_dns::ports::{ListedPort, ListedService, ListedTask};
use weft_dns::{DnsClient, NetworkNames, Synced, Zones, in_stack};

use crate::support::{ask, dns_client, ip, message, network, remote_names, with_edns};

/// Adds the service `STACK_db` with the alias `db`. Its last task is not ready.
fn add_db(names: &mut NetworkNames, stack: &str, subnet: u8, count: u16, ports: &[(&str, u16)]) {
    let service = format!("{stack}_db");
    let mut listed = ListedService::default();
    for slot in 1..=count {
        let name = format!("{slot}.{service}");
        let v4 = ip(&format!("10.{subnet}.{}.{}", slot / 256, slot % 256));
        for key in [name.clone(), in_stack(stack, &format!("{slot}.db"))] {
            names.names.insert(key, vec![v4, ip(&format!("fd00:{subnet}::{slot}"))]);
        }
        listed.tasks.push(ListedTask { name, slot: Some(slot.to_string()), ready: slot < count });
    }
    listed.ports.extend(ports.iter().map(|&(name, number)| ListedPort {
        labels: format!("_{name}._tcp"),
        number,
        all_tasks: name == "all",
    }));
    let listed = Arc::new(listed);
    for (name, stack) in [(&*service, None), ("db", None), ("db", Some(stack))] {
        let key = |name: &str| stack.map_or(name.to_owned(), |stack| in_stack(stack, name));
        let labels = listed.ports.iter().map(|port| &*port.labels).chain(["_tcp", "tasks"]);
        labels.for_each(|labels| {
            names.shared.set(
                weft_dns::NameHolder::Service,
                &key(&format!("{labels}.{name}")),
                &[],
                true,
            )
        });
        names.shared.set(weft_dns::NameHolder::Service, &key(name), &[], true);
        names.listed.entry(key(name)).or_default().push(Arc::clone(&listed));
    }
}

fn zones(count: u16, synced: Synced) -> Zones {
    let mut back = network("n1", "back", &[], &[]);
    add_db(&mut back, "live", 1, count, &[("peer", 1), ("all", 2)]);
    add_db(&mut back, "test", 2, 2, &[("peer", 3), ("debug", 4)]);
    Zones::new([back, network("n2", "front", &[], &[])], remote_names(&["db"]), synced)
}

fn reply(zones: &Zones, client: &DnsClient, query: &Message, over: Transport) -> Option<Message> {
    let (answer, bytes) = ask(zones, client, &query.to_vec().unwrap(), over, 1);
    (answer == Answer::Reply).then(|| Message::from_vec(&bytes).unwrap())
}

/// Returns the sorted targets of a reply with their ports, or why there are none.
fn said(zones: &Zones, client: &DnsClient, name: &str, rtype: RecordType) -> String {
    let Some(reply) = reply(zones, client, &message(name, rtype), Transport::Udp) else {
        return "forward".into();
    };
    let mut targets = Vec::from_iter(reply.answers.iter().map(|record| match &record.data {
        RData::SRV(srv) => format!("{}:{}", srv.target, srv.port),
        other => panic!("{other:?}"),
    }));
    targets.sort();
    match reply.metadata.response_code {
        ResponseCode::NoError if targets.is_empty() => "nodata".into(),
        ResponseCode::NoError => targets.join(" "),
        other => format!("{other:?}").to_lowercase(),
    }
}

#[test]
fn port_lists_the_tasks_that_its_service_name_stands_for() {
    let (zones, outsider) = (zones(3, Synced::Complete), dns_client(&["n2", "n1"]));
    let live = DnsClient { stack: Some("live".into()), ..outsider.clone() };
    let peer = DnsClient { peers: ["_peer._tcp.db".to_owned()].into(), ..live.clone() };
    let searching = DnsClient { ndots: Some(5), search: vec!["corp".into()], ..live.clone() };
    let apart = dns_client(&["n2"]);
    for (client, name, expected) in [
        (&live, "_Peer._TCP.Db.", "1.db.:1 2.db.:1"),
        (&live, "_peer._tcp.db.back.", "1.db.back.:1 2.db.back.:1"),
        (&live, "_peer._tcp.tasks.db.", "1.db.:1 2.db.:1"),
        (&live, "_peer._tcp.test_db.", "1.test_db.:3"),
        (&live, "_all._tcp.db.", "1.db.:2 2.db.:2 3.db.:2"),
        (&peer, "_peer._tcp.db.back.", "1.db.back.:1 2.db.back.:1 3.db.back.:1"),
        (&outsider, "_peer._tcp.db.", "1.live_db.:1 1.test_db.:3 2.live_db.:1"),
        (&live, "_tcp.db.", "nodata"),
        // Only the `db` of the other stack has this port.
        (&live, "_debug._tcp.db.", "nxdomain"),
        (&live, "_peer._udp.db.back.", "nxdomain"),
        (&live, "_x._peer._tcp.db.", "nxdomain"),
        (&live, "_peer._tcp.9.db.", "nxdomain"),
        (&searching, "_peer._tcp.db.corp.", "nxdomain"),
        (&apart, "_peer._tcp.db.", "nxdomain"),
        (&live, "_ldap._tcp.corp.", "forward"),
        (&live, "_sip._tcp.example.back.", "forward"),
    ] {
        assert_eq!(said(&zones, client, name, RecordType::SRV), expected, "{name} {client:?}");
    }
    assert_eq!(said(&zones, &live, "_peer._tcp.db.", RecordType::A), "nodata");
    let lonely = self::zones(1, Synced::Complete);
    assert_eq!(said(&lonely, &live, "_peer._tcp.db.", RecordType::SRV), "nodata");
    let early = self::zones(1, Synced::NotYet);
    assert_eq!(said(&early, &live, "_peer._tcp.new.", RecordType::SRV), "servfail");
}

#[test]
fn long_lists_are_truncated_over_udp_and_complete_over_tcp() {
    let client = DnsClient { stack: Some("live".into()), ..dns_client(&["n1"]) };
    let plain = message("_all._tcp.db.", RecordType::SRV);
    let large = with_edns(plain.clone(), 4096);
    // Tasks, query, transport, longest reply, and the numbers of answers and of addresses in it.
    for (count, query, over, limit, answers, addresses) in [
        (3, &plain, Transport::Udp, 512, 3..=3, 6..=6),
        (15, &plain, Transport::Udp, 512, 15..=15, 1..=29),
        (800, &plain, Transport::Udp, 512, 17..=20, 0..=1),
        (800, &large, Transport::Udp, 1232, 44..=49, 0..=1),
        (800, &large, Transport::Tcp, 65_535, 800..=800, 1600..=1600),
        (4000, &plain, Transport::Tcp, 65_535, 2400..=2500, 0..=1),
    ] {
        let zones = zones(count, Synced::Complete);
        let (_, bytes) = ask(&zones, &client, &query.to_vec().unwrap(), over, 1);
        let reply = Message::from_vec(&bytes).unwrap();
        let found = (bytes.len(), reply.answers.len(), reply.additionals.len());
        let fits = found.0 <= limit && answers.contains(&found.1) && addresses.contains(&found.2);
        assert!(fits, "{count} tasks over {over:?}: {found:?}");
        assert_eq!(reply.metadata.truncation, found.1 < usize::from(count));
        assert_eq!(reply.edns.is_some(), query.edns.is_some());
        for record in &reply.additionals {
            let RData::A(address) = &record.data else { continue };
            let [.., high, low] = address.octets();
            assert_eq!(record.name.to_ascii(), format!("{}.db.", u16::from_be_bytes([high, low])));
        }
    }
}
