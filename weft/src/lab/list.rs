//! `weft lab ls`

use std::io;

use weft_cli::{
    error::Result,
    output::list::{self, Style},
};
use weft_docker_types::row::{Columns, Row};
use weft_lab::{Directory, Lab, Node, plan::Ip};

use super::failed;

const COLUMNS: Columns = Columns {
    shown: &[
        ("Lab", "LAB"),
        ("Name", "NODE"),
        ("Site", "SITE"),
        ("NAT", "NAT"),
        ("Role", "ROLE"),
        ("State", "STATE"),
        ("Address", "ADDRESS"),
        ("PublicAddress", "PUBLIC ADDRESS"),
    ],
    more: &[
        ("Host", "HOST"),
        ("Log", "LOG"),
        ("Cut", "CUT"),
        ("IPv6Address", "IPV6 ADDRESS"),
        ("SecondAddress", "SECOND ADDRESS"),
    ],
    id: "Name",
};

/// Returns all labs, except those that are being created or removed at this moment.
pub(super) fn all() -> Result<Vec<Lab>> {
    Ok(Directory::names().map_err(failed)?.iter().filter_map(|it| Lab::open(it).ok()).collect())
}

pub(super) fn print(labs: &[Lab], quiet: bool, format: Option<&str>) -> Result {
    let rows = labs.iter().flat_map(|lab| lab.nodes().map(move |node| row(lab, &node)));
    list::print(COLUMNS, &Vec::from_iter(rows), Style { format, quiet }, &mut io::stdout())
}

fn row(lab: &Lab, node: &Node<'_>) -> Row {
    let (site, state, is_cut) = (lab.plan.site_of(node.plan), node.state(), lab.is_cut(node.plan));
    let v6 = lab.plan.ipv6_of(node.plan).map(|it| it.to_string()).unwrap_or_default();
    let shown = |v4: String| if node.plan.ip == Ip::V6 { v6.clone() } else { v4 };
    let mut row = Row::new([
        ("Lab", lab.name.clone()),
        ("Name", node.plan.name.clone()),
        ("Site", site.name.clone()),
        ("NAT", site.nat.name().to_owned()),
        ("Role", node.plan.role.name().to_owned()),
        ("State", state.name().to_owned()),
        ("Address", shown(node.plan.address.to_string())),
        ("PublicAddress", shown(lab.plan.public_address(node.plan).to_string())),
        ("IPv6Address", v6.clone()),
        ("SecondAddress", node.plan.second.map(|(_, it)| it.to_string()).unwrap_or_default()),
        ("Host", node.uri()),
        ("Log", node.log().display().to_string()),
    ]);
    row.fields.insert("Cut".into(), is_cut.into());
    if is_cut {
        row.table.insert("State".into(), format!("{}, cut off", state.name()));
    }
    row
}
