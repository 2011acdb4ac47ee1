//! Start and stop of the engine, missing devices, and changes of the configuration.

use std::thread;

use weft_wireguard::{Client, ClientError, Reason};

use crate::lab::{TAP, VNI, World, check_stream, send_stream, wait_until};

#[test]
fn first_connection_works_although_the_first_handshakes_are_lost() {
    let mut world = World::without_engines(2, 1);
    // An initiation has 176 bytes with its headers, so each node loses one.
    world.switch.sh("nft add table bridge lossy
         nft 'add chain bridge lossy f { type filter hook forward priority 0; }'
         for n in 1 2; do
           nft add rule bridge lossy f ip saddr 10.99.0.$n udp length 156 quota until 200 bytes counter drop
         done");
    world.hosts.iter_mut().for_each(|host| host.start());
    world.configure();
    let [a, b] = &world.hosts[..] else { unreachable!() };
    a.connect(b, "10.0.0.2:5001");
    assert!(world.switch.sh("nft list table bridge lossy").contains("packets 1 "));
}

#[test]
fn flows_survive_a_killed_engine() {
    let mut world = World::new(2, 1);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let (stream, accepted) = a.connect(b, "10.0.0.2:5001");
    const BYTES: usize = 8 << 20;
    let (half, reached) = std::sync::mpsc::channel();
    let (go, gone) = std::sync::mpsc::channel::<()>();
    let sender = thread::spawn(move || {
        send_stream(stream, 1, |sent| {
            if sent == BYTES / 2 {
                half.send(()).unwrap();
                gone.recv().unwrap();
            }
            sent < BYTES
        });
    });
    let receiver = thread::spawn(move || check_stream(accepted, 1));
    reached.recv().unwrap();
    let receiving = &mut world.hosts[1];
    receiving.kill();
    receiving.start();
    world.configure();
    go.send(()).unwrap();
    sender.join().unwrap();
    assert_eq!(receiver.join().unwrap(), BYTES);
    // The other node did not wait the 15 s until it would start a handshake itself.
    let age = world.hosts[0].status().peers[&2].handshake_age.unwrap();
    assert!(age.as_secs() < 60, "{age:?}");
    let drops = world.hosts[1].status().drops;
    assert!(
        !drops.contains_key(&Reason::Forged),
        "the old session's packets are honest: {drops:?}"
    );
}

#[test]
fn second_engine_is_rejected() {
    let mut world = World::without_engines(1, 1);
    world.hosts[0].start();
    let dir = world.hosts[0].run_dir();
    let error = weft_wireguard::run(dir).unwrap_err();
    assert!(error.to_string().starts_with("an engine is already running"), "{error}");
    assert!(Client::connect(dir).is_ok(), "the first one goes on");
}

#[test]
fn engine_stops_on_request_and_on_a_signal() {
    let mut world = World::without_engines(1, 1);
    let host = &mut world.hosts[0];
    host.start();
    host.client().stop().unwrap();
    assert!(host.wait().success());
    assert!(!host.run_dir().join(weft_wireguard::SOCKET).exists());
    host.start();
    let pid = nix::unistd::Pid::from_raw(host.pid().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
    assert!(host.wait().success());
    host.start();
}

#[test]
fn reported_configuration_has_only_public_keys() {
    let world = World::new(2, 1);
    let config = world.config(1);
    let shown = world.hosts[0].client().get().unwrap();
    assert_eq!(shown, config.without_private_keys());
    assert_ne!(shown, config);
}

#[test]
fn invalid_configuration_changes_nothing() {
    let world = World::new(2, 1);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let before = a.client().get().unwrap();
    let taken = a.host.udp("[::]:51830");
    let mut config = world.config(1);
    config.identities[0].ports = vec![51830];
    let refused = |config| match a.client().set(config) {
        Err(ClientError::Refused(reason)) => reason,
        other => panic!("{other:?}"),
    };
    let reason = refused(config.clone());
    assert!(reason.contains("51830") && reason.contains("in use"), "{reason}");
    config.identities[0].ports = vec![];
    assert!(refused(config).contains("ports"));
    assert_eq!(a.client().get().unwrap(), before);
    wait_until("it goes on", || a.guest.pings(&b.inner()));
    drop(taken);
}

#[test]
fn missing_device_is_opened_later() {
    let mut world = World::without_engines(2, 2);
    world.hosts[0].host.sh(&format!("ip link delete {TAP}"));
    world.hosts.iter_mut().for_each(|host| host.start());
    world.configure();
    let [a, b] = &world.hosts[..] else { unreachable!() };
    wait_until("the status says so", || a.status().devices.contains_key(&VNI));
    a.add_tap();
    wait_until("it is open", || a.status().devices.is_empty());
    wait_until("packets pass", || a.guest.pings(&b.inner()));
    a.host.sh(&format!("ip link delete {TAP}"));
    wait_until("the status says so again", || a.status().devices.contains_key(&VNI));
    a.add_tap();
    wait_until("packets pass again", || a.guest.pings(&b.inner()));
}

#[test]
fn moved_node_stays_reachable() {
    let world = World::new(2, 1);
    let [a, b] = &world.hosts[..] else { unreachable!() };
    wait_until("they have met", || a.guest.pings(&b.inner()));
    // The old address of b is removed, so only its own packets can reveal the new one.
    b.host.sh("ip address add 10.99.0.77/24 dev u0; ip address del 10.99.0.2/24 dev u0");
    b.host.sh("ip address show dev u0 | grep -q 10.99.0.77 || ip address add 10.99.0.77/24 dev u0");
    wait_until("it is reached where it is now", || b.guest.pings(&a.inner()));
    let moved = || a.status().peers[&2].endpoint.unwrap().to_string();
    wait_until("the other one has noticed", || moved() == "10.99.0.77:51820");
}

#[test]
fn keepalive_makes_a_node_behind_nat_reachable() {
    let mut world = World::without_engines(2, 1);
    // The container behind NAT sends nothing.
    world.hosts[0].guest.sh("ip link set eth0 down");
    world.hosts.iter_mut().for_each(|host| host.start());
    let [a, b] = &world.hosts[..] else { unreachable!() };
    let mut config = world.config(1);
    config.nodes.get_mut(&2).unwrap().keepalive = Some(25);
    a.client().set(config).unwrap();
    // The second node has a wrong endpoint for the first, as for a node behind NAT.
    let mut config = world.config(2);
    config.nodes.get_mut(&1).unwrap().endpoint = [10, 99, 0, 77].into();
    b.client().set(config).unwrap();
    wait_until("the second hears of the first", || {
        b.status().peers.get(&1).is_some_and(|peer| peer.received > 0)
    });
    a.guest.sh("ip link set eth0 up");
    wait_until("a packet comes from the second", || b.guest.pings(&a.inner()));
}
