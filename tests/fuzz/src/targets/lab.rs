//! The files of `weft lab`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

use weft_compose::Options;

/// In an accepted file, each node has an address of its own in its site.
pub fn file(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let options = Options {
        files: &["lab.yml".into()],
        env_files: &[],
        profiles: &[],
        skip_interpolation: false,
        environment: &BTreeMap::new(),
        current_dir: Path::new("/"),
        read: &|path| match path == Path::new("lab.yml") {
            true => Ok(text.to_owned()),
            false => Err(io::ErrorKind::NotFound.into()),
        },
    };
    let Ok(file) = weft_lab::file::read(&options, &mut Vec::new()) else { return };
    let mut taken = BTreeSet::new();
    for node in &file.plan.nodes {
        let gateway = file.plan.site_of(node).gateway();
        assert!(gateway.contains(&node.address) && gateway.addr() != node.address, "{node:?}");
        assert!(taken.insert((node.site, node.address)), "{node:?}");
    }
}
