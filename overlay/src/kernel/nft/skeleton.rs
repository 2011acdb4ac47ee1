//! Contents of our tables, and how this kernel lists them.
//!
//! `nft` is needed to build the rules, not to run them: its translation of each `skeleton/*.nft` is
//! stored beside the text as `*.rules` (see [`listing`]), and is sent to the kernel unchanged.

use super::listing;
use super::ruleset::{self, Ruleset, Skeleton, Skeletons};
use super::sets::Table;
use super::{family, missing, transaction};
use crate::kernel::socket::Socket;
use crate::kernel::{KernelError, netns, queue};

const RULES: [(Table, &str); 5] = [
    (Table::Host, include_str!("skeleton/host.rules")),
    (Table::Bridge, include_str!("skeleton/bridge.rules")),
    (Table::Resolver, include_str!("skeleton/resolver.rules")),
    (Table::Sandbox, include_str!("skeleton/sandbox.rules")),
    (Table::Tunnel, include_str!("skeleton/tunnel.rules")),
];

/// The resolver's table for namespaces in which no rule may write into a packet.
const RESOLVER_NAT: &str = include_str!("skeleton/resolver-nat.rules");

/// Chain of the sandbox's table whose only rule depends on the kernel; see [`queue::expressions`].
const HOLD: &str = "hold";
/// The rule `ct original zone set @ll,80,16` of the sandbox's table, which a kernel without
/// `CONFIG_NF_CONNTRACK_ZONES` lacks. The end of a node's MAC is that of its address.
const ZONE: &str =
    "rule zone\n  payload dreg=1 base=0 offset=10 len=2\n  ct key=17 direction=0x00 sreg=1\n";

/// The start of a rate limit in a set, which a kernel without `CONFIG_NFT_LIMIT` refuses.
const LIMIT: &str = "expr{ name=\"limit";

/// Returns whether the table of a sandbox can send packets to a queue.
pub(crate) fn can_hold_packets(skeletons: &Skeletons) -> bool {
    skeletons.get(&Table::Sandbox).is_some_and(|table| table.rules.rules.contains_key(HOLD))
}

/// Tries every table in a new network namespace that is removed with its thread.
pub(crate) fn load() -> Result<Skeletons, KernelError> {
    netns::in_new_namespace(|| {
        let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
        let is_unprivileged = netns::NetnsHandle::current()?.is_unprivileged();
        let allowed = |(table, text)| match table {
            Table::Resolver if is_unprivileged => (table, RESOLVER_NAT),
            _ => (table, text),
        };
        RULES
            .into_iter()
            .map(allowed)
            .map(|(table, text)| Ok((table, build(&mut socket, table, text)?)))
            .collect()
    })
}

/// Returns the tables for a sandbox that belongs to a user namespace.
pub(crate) fn for_unprivileged(skeletons: &Skeletons) -> Result<Skeletons, KernelError> {
    let resolver = netns::in_new_namespace(|| {
        build(&mut Socket::open(libc::NETLINK_NETFILTER)?, Table::Resolver, RESOLVER_NAT)
    })?;
    let mut skeletons = skeletons.clone();
    skeletons.insert(Table::Resolver, resolver);
    Ok(skeletons)
}

fn build(socket: &mut Socket, table: Table, text: &str) -> Result<Skeleton, KernelError> {
    let broken =
        |what: &str| KernelError::Nft { message: format!("{what} of {}", table.spelled()) };
    let mut rules = listing::read(text).ok_or_else(|| broken("cannot parse the rules"))?;
    let family = family(table);
    if let Err(refusal) = transaction::send(socket, ruleset::create(family, &rules)) {
        if text.contains(LIMIT) {
            let skeleton = build(socket, table, &without_limits(text))?;
            tracing::warn!(
                table = table.spelled(),
                "the kernel lacks CONFIG_NFT_LIMIT; senders get no shares of the sets"
            );
            return Ok(skeleton);
        }
        return Err(missing::find(socket, family, &rules).unwrap_or(refusal));
    }
    if table == Table::Sandbox {
        let mut is_accepted =
            |rule: &Ruleset| transaction::send(socket, ruleset::create(family, rule)).is_ok();
        let texts = queue::expressions().map(|expression| format!("rule {HOLD}\n{expression}"));
        let hold = texts.iter().filter_map(|text| listing::read(text)).find(&mut is_accepted);
        let zone = listing::read(ZONE).filter(&mut is_accepted);
        rules.rules.extend(hold.into_iter().chain(zone).flat_map(|more| more.rules));
    }
    let listed =
        ruleset::dump(socket, family)?.ok_or_else(|| broken("the kernel lists no rules"))?;
    // Three of the tables have the same name.
    transaction::send(socket, vec![ruleset::delete_table(family)])?;
    Ok(Skeleton { rules, listed })
}

/// Leaves out the rules with rate limits. All senders then compete for the room in the sets.
fn without_limits(text: &str) -> String {
    const START: &str = "\nrule ";
    Vec::from_iter(text.split(START).filter(|rule| !rule.contains(LIMIT))).join(START)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::{Path, PathBuf};
    use std::process::{Command, Stdio};

    use super::*;

    const NAMES: [(Table, &str); 8] = [
        (Table::Host, "host"),
        (Table::Bridge, "bridge"),
        (Table::Resolver, "resolver"),
        (Table::Resolver, "resolver-nat"),
        (Table::Sandbox, "sandbox"),
        (Table::Tunnel, "tunnel"),
        // The tables of labs, each with a table of the same family.
        (Table::Resolver, "site"),
        (Table::Bridge, "switch"),
    ];

    fn file(name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src/kernel/nft/skeleton").join(name)
    }

    /// Runs `nft` in the calling thread's network namespace.
    fn nft(arguments: &[&str], input: &str) -> String {
        let mut nft = Command::new("nft");
        nft.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut nft = nft.spawn().expect("these tests need nft");
        nft.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = nft.wait_with_output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "nft {arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the rules that the installed `nft` makes of a text.
    fn compiled(table: Table, text: String) -> Ruleset {
        let made = netns::in_new_namespace(move || {
            nft(&["-f", "-"], &text);
            ruleset::dump(&mut Socket::open(libc::NETLINK_NETFILTER)?, family(table))
        });
        made.unwrap().expect("a table")
    }

    /// Rewrites the rules if `WEFT_WRITE_RULES` is set.
    #[test]
    fn rules_match_the_output_of_nft() {
        let version = nft(&["--version"], "");
        let version = version.split_whitespace().nth(1).unwrap();
        for (table, name) in NAMES {
            let text = std::fs::read_to_string(file(&format!("{name}.nft"))).unwrap();
            let made = compiled(table, text);
            let header = format!("# Output of nft {version} for {name}.nft, see skeleton.rs.\n");
            let new = format!("{header}{}", listing::write(&made));
            let path = file(&format!("{name}.rules"));
            if std::env::var_os("WEFT_WRITE_RULES").is_some() {
                std::fs::write(&path, &new).unwrap();
            }
            let committed = std::fs::read_to_string(&path).unwrap();
            let hint = "WEFT_WRITE_RULES=1 cargo nextest run -p weft-overlay rules_match";
            let rules = listing::read(&committed).unwrap();
            match committed.starts_with(&header) {
                true => assert!(
                    listing::write(&rules) == listing::write(&made),
                    "{name}.rules is not up to date: {hint}"
                ),
                // Other versions of nft write the same rules with other expressions.
                false => assert_eq!(rules.outline(), made.outline(), "{name}.rules: {hint}"),
            }
        }
    }

    #[test]
    fn kernel_without_rate_limits_gets_all_other_rules() {
        let count = |skeleton: Skeleton| skeleton.listed.rules.values().flatten().count();
        for (table, text) in RULES {
            let left_out = netns::in_new_namespace(move || {
                let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
                let unknown = text.replace(LIMIT, &format!("{LIMIT}_absent"));
                Ok(count(build(&mut socket, table, text)?)
                    - count(build(&mut socket, table, &unknown)?))
            });
            assert_eq!(left_out, Ok(text.matches("name=\"limit\"").count()));
        }
    }

    #[test]
    fn saved_host_ruleset_can_be_loaded_again() {
        let skeletons = load().unwrap();
        let done = netns::in_new_namespace(move || {
            let mut socket = Socket::open(libc::NETLINK_NETFILTER)?;
            for table in [Table::Host, Table::Bridge] {
                let rules = &skeletons[&table].rules;
                transaction::send(&mut socket, ruleset::create(family(table), rules))?;
            }
            let saved = nft(&["list", "ruleset"], "");
            nft(&["flush", "ruleset"], "");
            nft(&["-f", "-"], &saved);
            assert_eq!(nft(&["list", "ruleset"], ""), saved);
            Ok(())
        });
        assert_eq!(done, Ok(()));
    }
}
