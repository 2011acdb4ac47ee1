//! Tasks and networks that need plugins.

use std::sync::Arc;

use weft_model::{
    Command, NetworkId, Subnet, TaskState,
    object::{Allocation, NodePlugin, PluginPool, PluginResource},
    spec::{Driver, NetworkSpec, NetworkUse, PoolSpec, Scope},
};

use super::world::{WEB, World};

const BLUE: NetworkId = NetworkId::from_bytes([8; 32]);

fn world_with(spec: NetworkSpec, vni: Option<u32>, allocation: Allocation) -> World {
    let mut world = World::new(2, "10.0.0.0/24");
    let subnets = vec![Subnet::of("10.1.0.0/24".parse().unwrap(), &PoolSpec::default())];
    let allocation = Arc::new(allocation);
    world.apply(Command::CreatePluginNetwork { id: BLUE, spec, vni, subnets, allocation });
    world.web(2, |spec| spec.networks = vec![NetworkUse { network: BLUE, aliases: Vec::new() }]);
    world.settle();
    world
}

fn report(world: &mut World, number: u8, plugins: &[(&str, &str)]) {
    let plugin = |it: &(&str, &str)| NodePlugin { kind: it.0.into(), name: it.1.into() };
    world.describe(number, |node| node.plugins = plugins.iter().map(plugin).collect());
    world.settle();
}

#[test]
fn tasks_wait_for_a_node_with_their_driver_and_outlast_its_absence() {
    let spec = NetworkSpec {
        plugin: Some("acme/net".into()),
        scope: Some(Scope::Cluster),
        ..NetworkSpec::new("blue", Driver::Plugin)
    };
    let mut world = world_with(spec, None, Allocation::default());
    report(&mut world, 1, &[("Volume", "acme/net:latest"), ("Network", "acme/net:2")]);
    let reason = world.live()[0].stuck.clone().unwrap().reason;
    assert_eq!(reason, "no suitable node (missing plugin on 2 nodes: acme/net)");
    report(&mut world, 2, &[("Network", "acme/net:latest")]);
    assert_eq!([1, 2].map(|number| world.running_on(number)), [0, 2]);
    report(&mut world, 2, &[]);
    assert_eq!(world.running_on(2), 2);
}

#[test]
fn addresses_of_a_driver_are_neither_chosen_nor_lost() {
    let pool = PluginPool {
        plugin: "ipam".into(),
        space: "global".into(),
        id: "p".into(),
        cidr: "10.1.0.0/24".parse().unwrap(),
        reserved: vec![[10, 1, 0, 1].into()],
    };
    let spec = NetworkSpec { ipam_driver: Some("ipam".into()), ..NetworkSpec::overlay("blue") };
    let mut world = world_with(spec, Some(65_537), Allocation { driver: None, pools: vec![pool] });
    assert!(world.live().iter().all(|task| task.status.state == TaskState::New));
    assert_eq!(world.state.missing_vips(world.state.service(WEB).unwrap()), [BLUE]);

    let addresses = vec![[10, 1, 0, 9].into()];
    world.apply(Command::SetVip { service: WEB, network: BLUE, addresses });
    world.apply(Command::RemoveService { id: WEB });
    world.apply(Command::RemoveNetwork { id: BLUE });
    let address =
        |host| PluginResource::Address { pool: "p".into(), address: [10, 1, 0, host].into() };
    let pending: Vec<_> = world.state.releases().map(|it| it.resource.clone()).collect();
    assert_eq!(pending, [address(1), address(9), PluginResource::Pool { pool: "p".into() }]);
}
