//! Searches all that users and faults can do to the data of two services on three nodes. The guards, the
//! controllers and the state are the real ones; the disks count their writes, unseen by those.
//!
//! In every state that it reaches:
//! 1. A task starts only on the latest data of its slot, unless the user has given that up.
//! 2. Two writers imply consent, and no data is deleted that the user has not given up.
//! 3. Every refusal and every lasting wait names a command that ends it.

#![allow(clippy::unwrap_used, reason = "a panic in a helper fails the test")]

mod actions;
mod disks;
mod nodes;
mod ways;
mod world;

use std::collections::{BTreeMap, HashSet};

use crate::{
    actions::{Action, Kind, Label},
    world::{MANAGER, World},
};

/// The searches begin after these. The drain keeps the data off the node that no fault hits.
const OPENINGS: [&[Action]; 3] = [
    &[
        Action::Drain { node: MANAGER },
        Action::Create { service: 0, replicas: 1, pin: None },
        Action::Activate { node: MANAGER },
    ],
    &[
        Action::Drain { node: MANAGER },
        Action::DeployBoth { apart: false },
        Action::Activate { node: MANAGER },
    ],
    &[
        Action::Create { service: 0, replicas: 1, pin: Some(Label::A) },
        Action::Create { service: 1, replicas: 1, pin: Some(Label::B) },
    ],
];

/// Takes all sequences of `depth` actions, breadth first, so that each fault has its shortest one.
fn search(kind: Kind, depth: usize) {
    let mut level = vec![World::new(kind)];
    level.extend(OPENINGS.iter().map(|opening| {
        opening.iter().fold(World::new(kind), |world, action| world.after(*action).unwrap_or(world))
    }));
    let mut seen = HashSet::<_>::from_iter(level.iter().map(World::fingerprint));
    let mut faults = BTreeMap::new();
    for remaining in (0..depth).rev() {
        let mut next = Vec::new();
        for world in &level {
            for action in world.possible_actions() {
                let fault = match world.after(action) {
                    Err(refusal) => ways::check_refusal(world, action, &refusal).err(),
                    Ok(reached) if reached.fault().is_some() => reached.fault().cloned(),
                    Ok(reached) if !seen.insert(reached.fingerprint()) => None,
                    Ok(reached) => {
                        let fault = ways::check_waits(&reached).err();
                        next.extend((remaining > 0 && fault.is_none()).then_some(reached));
                        fault
                    }
                };
                if let Some(fault) = fault {
                    faults.entry(fault).or_insert_with(|| [&world.trace[..], &[action]].concat());
                }
            }
        }
        level = next;
    }
    println!("{kind:?}: {} states within {depth} actions", seen.len());
    let report = faults.iter().map(|(fault, trace)| format!("{fault}\n  after {trace:?}\n"));
    assert!(faults.is_empty(), "{}", String::from_iter(report));
}

macro_rules! searches {
    ($($name:ident: $kind:ident,)*) => {$(
        mod $name {
            #[test]
            fn shallow() {
                super::search(super::Kind::$kind, 2);
            }

            #[test]
            #[ignore = "soak: minutes"]
            fn deep() {
                super::search(super::Kind::$kind, 3);
            }
        }
    )*};
}

searches! {
    volume: Volume,
    volume_by_slot: VolumeBySlot,
    shared_volume: SharedVolume,
    cache: Cache,
    directory: Directory,
    network_share: NetworkShare,
}
