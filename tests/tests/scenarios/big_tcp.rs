//! Plain overlays use BIG TCP while the network card does.

use weft_tests::{Lab, TIMEOUT, eventually};

use crate::publish::{connect, weft};

const USUAL: u64 = 65_536;
const BIG: u32 = 196_608;

#[test]
fn plain_overlays_follow_the_card() {
    let lab = Lab::cluster("big-tcp", 1, 1);
    let host = lab.host(1);
    let setting = |pid: u64, device: &str, name: &str| {
        host.sh(&format!("nsenter -t {pid} -n ip -d -j link show {device}")).json()[0][name]
            .as_u64()
    };
    host.set_gso_max(BIG);
    let [plain, sealed] = [("plain", ""), ("sealed", "-o encrypted")].map(|(name, flags)| {
        weft(&lab, &format!("network create -d overlay {flags} {name}")).ok();
        lab.serve(name, &["--mode", "global", "--network", name]);
        host.container(name).pid().unwrap()
    });
    // The VXLAN of most kernels takes no larger packets, whatever the card does.
    let most = setting(host.holder().into(), "type vxlan", "tso_max_size").unwrap_or(USUAL);
    println!("VXLAN takes {most} bytes");
    assert_eq!(setting(plain, "eth0", "gso_max_size"), Some(most.min(BIG.into())));
    assert_eq!(setting(sealed, "eth0", "gso_max_size"), Some(USUAL));

    // The other node has no BIG TCP.
    let server = lab.host(2).container("plain").address("plain").unwrap();
    let mut connection = connect(plain as u32, &format!("{server}:80"));
    connection.echo(&"x".repeat(1 << 20)).unwrap();
    host.set_gso_max(USUAL as u32);
    eventually("the container follows", TIMEOUT * 2, || {
        match setting(plain, "eth0", "gso_max_size") {
            Some(USUAL) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    connection.echo(&"x".repeat(1 << 20)).unwrap();
    assert_eq!(setting(lab.host(2).holder().into(), "eth0", "gso_max_size"), Some(USUAL));
}
