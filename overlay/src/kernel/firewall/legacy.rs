//! Rules of iptables without nftables. The kernel replaces such tables only as a whole, under a
//! lock that the programs of iptables share, so those programs are used.

use std::process::{Command, Stdio};

use super::ending::{Effect, Place, Rules};
use super::{Chain, Hook, Syntax};
use crate::kernel::KernelError;
use crate::kernel::family::Family;
use crate::kernel::nft::NAME;
use crate::names::PASSED_MARK;

/// Seconds to wait for the lock.
const WAIT: &str = "5";
/// Targets that record a packet and let it continue.
const LOGS: [&str; 3] = ["LOG", "NFLOG", "ULOG"];

/// The filter table of one family, as `iptables -S` prints it.
struct Table {
    program: &'static str,
    text: String,
}

pub(super) fn chains(hook: Hook) -> Result<Vec<Chain>, KernelError> {
    let mut chains = Vec::new();
    for (family, word) in [(Family::V4, "ip"), (Family::V6, "ip6")] {
        let Some(table) = Table::read(family)? else { continue };
        let (rules, ours) = table.rules(hook)?;
        let syntax = Syntax::Iptables(table.program);
        let chain = Chain::new(word, "filter", &rules, syntax);
        let is_open = rules.exception().is_some_and(|place| is_kept(&ours, &place));
        chains.push(Chain { refuses: chain.refuses && !is_open, ..chain });
    }
    Ok(chains)
}

/// Adds the rule that accepts our forwarded packets where it is needed, or removes it. Blocks.
pub fn keep_exception(wanted: bool) -> Result<(), KernelError> {
    for family in [Family::V4, Family::V6] {
        let Some(table) = Table::read(family)? else { continue };
        let (rules, ours) = table.rules(Hook::Forward)?;
        let place = rules.exception().filter(|_| wanted);
        if place.as_ref().is_some_and(|place| is_kept(&ours, place)) {
            continue;
        }
        for line in table.text.lines().filter(|line| is_ours(line)) {
            run(table.program, ["-D"].into_iter().chain(line.split(' ').skip(1)))?;
        }
        if let Some(Place { chain, index }) = place {
            let rule = format!("-I {chain} {} {}", index + 1, exception());
            run(table.program, rule.split(' '))?;
        }
    }
    Ok(())
}

fn is_kept(ours: &[Place], wanted: &Place) -> bool {
    matches!(ours, [only] if Rules::is_at(only, wanted))
}

fn marked() -> String {
    format!("-m mark --mark {PASSED_MARK:#x}/{PASSED_MARK:#x}")
}

fn exception() -> String {
    format!("{} -m comment --comment {NAME} -j ACCEPT", marked())
}

fn is_ours(line: &str) -> bool {
    line.splitn(3, ' ').nth(2) == Some(exception().as_str())
}

impl Table {
    /// Returns `None` if the table is not in use: listing it would create it.
    fn read(family: Family) -> Result<Option<Self>, KernelError> {
        let (names, legacy, plain) = match family {
            Family::V4 => ("ip_tables_names", "iptables-legacy", "iptables"),
            Family::V6 => ("ip6_tables_names", "ip6tables-legacy", "ip6tables"),
        };
        let names = std::fs::read_to_string(format!("/proc/thread-self/net/{names}"));
        if !names.is_ok_and(|names| names.lines().any(|name| name == "filter")) {
            return Ok(None);
        }
        let list = |program| Ok(Some(Self { program, text: run(program, ["-S"])? }));
        match list(legacy) {
            // Versions before 1.8 have one program. A later one may be for nftables only.
            Err(KernelError::Refused { errno: libc::ENOENT, .. }) => {
                let version = run(plain, ["--version"]);
                let is_legacy = version.is_ok_and(|version| !version.contains("nf_tables"));
                if is_legacy { list(plain) } else { Ok(None) }
            }
            listed => listed,
        }
    }

    /// Returns the rules of others on a hook, and the places of ours.
    fn rules(&self, hook: Hook) -> Result<(Rules, Vec<Place>), KernelError> {
        let base = match hook {
            Hook::Input => "INPUT",
            Hook::Forward => "FORWARD",
        };
        let drops = self.text.lines().any(|line| line == format!("-P {base} DROP"));
        let mut ours = Vec::new();
        let rules = Rules::read(base, drops, |chain| {
            let (start, mut effects) = (format!("-A {chain} "), Vec::new());
            for line in self.text.lines() {
                let Some(rule) = line.strip_prefix(&start) else { continue };
                if is_ours(line) {
                    ours.push(Place { chain: chain.to_owned(), index: effects.len() });
                } else {
                    effects.push(effect(rule));
                }
            }
            Ok::<_, KernelError>(effects)
        })?;
        Ok((rules, ours))
    }
}

fn effect(rule: &str) -> Effect {
    let rule = without_comment(rule);
    let words: Vec<&str> = rule.split_whitespace().collect();
    let at = words.iter().position(|word| ["-j", "-g"].contains(word)).unwrap_or(words.len());
    match words.split_at(at) {
        ([], []) | (["-p", _], [_, "DROP" | "REJECT", ..]) => Effect::Prelude,
        (_, [_, target, ..]) if LOGS.contains(target) => Effect::Prelude,
        ([], [_, "DROP" | "REJECT", ..]) => Effect::Refuse,
        ([], [_, "ACCEPT"]) => Effect::Accept,
        ([], [_, "RETURN"]) => Effect::Return,
        ([], ["-j", to]) => Effect::Jump((*to).to_owned()),
        ([], ["-g", to]) => Effect::Goto((*to).to_owned()),
        (conditions, [_, "ACCEPT"]) if conditions.join(" ") == marked() => Effect::AcceptMarked,
        _ => Effect::Other,
    }
}

/// Removes the comment, which is one word, or in quotation marks with backslashes as escapes.
fn without_comment(rule: &str) -> String {
    let Some((before, comment)) = rule.split_once("-m comment --comment ") else {
        return rule.to_owned();
    };
    let (mut quoted, mut escaped) = (false, false);
    let after = comment.chars().skip_while(|letter| {
        quoted ^= *letter == '"' && !escaped;
        escaped = *letter == '\\' && !escaped;
        quoted || *letter != ' '
    });
    before.chars().chain(after).collect()
}

fn run<'a>(program: &str, words: impl IntoIterator<Item = &'a str>) -> Result<String, KernelError> {
    let output = Command::new(program).args(["-w", WAIT]).args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| KernelError::io(program, &error))?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(KernelError::Iptables { message: format!("{program}: {}", why.trim()) });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_rules_are_read_as_their_effects() {
        for (rule, wanted) in [
            ("-j REJECT --reject-with icmp-host-prohibited", Effect::Refuse),
            (r#"-m comment --comment "last \" -j ACCEPT" -j DROP"#, Effect::Refuse),
            ("-m comment --comment all -j mine", Effect::Jump("mine".to_owned())),
            ("-d 192.0.2.8/32 -j DROP", Effect::Other),
            ("-p tcp -j REJECT --reject-with tcp-reset", Effect::Prelude),
            ("-m limit --limit 3/min -j LOG --log-prefix \"[UFW BLOCK] \"", Effect::Prelude),
            (format!("{} -j ACCEPT", marked()).as_str(), Effect::AcceptMarked),
        ] {
            assert_eq!(effect(rule), wanted, "{rule}");
        }
    }
}
