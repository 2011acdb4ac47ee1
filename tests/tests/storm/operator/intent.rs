//! The operator's own record of what should run. Only a command that concerns a service changes its
//! entry. If the outcome of that command is open, the entry takes the value that Weft has when the
//! cluster next settles.

use std::collections::BTreeMap;

use super::{Judged, Verdict, stack::Stack, typing::Outcome};

const SERVICES: [&str; 7] =
    ["shop_db", "shop_newdb", "shop_web", "shop_newweb", "shop_side", "shop_newside", "store"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    Absent,
    Replicas(u64),
    /// With any number of replicas.
    Present,
    Unknown,
}

pub struct Intent {
    services: BTreeMap<&'static str, Wanted>,
    /// The service that certainly has the site's route.
    site: Option<String>,
}

impl Intent {
    pub fn new() -> Self {
        Self { services: SERVICES.map(|name| (name, Wanted::Absent)).into(), site: None }
    }

    /// Forgets all entries, after the managers have gone back to an earlier state.
    pub fn forget(&mut self) {
        self.services.values_mut().for_each(|wanted| *wanted = Wanted::Unknown);
        self.site = None;
    }

    pub fn hears(&mut self, outcome: &Outcome, stack: &Stack) {
        if outcome.has("--force-new-cluster") || outcome.line.starts_with("cluster restore") {
            return self.forget();
        }
        let is_certain = outcome.has_succeeded() && outcome.is_alone;
        for (name, wanted) in &mut self.services {
            let Some(asked) = asked(outcome, stack, name, *wanted) else { continue };
            let is_harmless = asked == *wanted && !outcome.is_deployment();
            *wanted = if is_certain || is_harmless { asked } else { Wanted::Unknown };
        }
        if outcome.is_deployment() {
            self.site = (outcome.is_complete() && stack.has("web")).then(|| stack.service("web"));
        } else if outcome.has("rollback") {
            self.site = None;
        }
    }

    /// Compares the record with the services that Weft has, and the replicas that it wants of them.
    pub fn judge(&self, listed: &BTreeMap<String, u64>) -> Judged {
        for (name, wanted) in &self.services {
            let found = found(listed, name);
            let agrees = match wanted {
                Wanted::Unknown => true,
                Wanted::Present => found != Wanted::Absent,
                Wanted::Absent | Wanted::Replicas(_) => found == *wanted,
            };
            if !agrees {
                let evidence = format!("{name} is {found:?}, but should be {wanted:?}");
                return Err(Verdict::WrongServices.because(evidence));
            }
        }
        Ok(())
    }

    /// Decides the open entries, by a list that has passed [`Self::judge`].
    pub fn settle(&mut self, listed: &BTreeMap<String, u64>) {
        for (name, wanted) in &mut self.services {
            *wanted = found(listed, name);
        }
    }

    /// Returns whether a visitor of the site must get an answer.
    pub fn has_site(&self) -> bool {
        let wanted = self.site.as_deref().and_then(|name| self.services.get(name));
        matches!(wanted, Some(Wanted::Replicas(1..)))
    }
}

fn found(listed: &BTreeMap<String, u64>, name: &str) -> Wanted {
    listed.get(name).map_or(Wanted::Absent, |replicas| Wanted::Replicas(*replicas))
}

/// Returns what a command asks of a service, if it concerns it.
fn asked(outcome: &Outcome, stack: &Stack, name: &str, before: Wanted) -> Option<Wanted> {
    let is_in_stack = name.starts_with("shop_");
    let rolled_back = match before {
        Wanted::Replicas(_) | Wanted::Present => Wanted::Present,
        Wanted::Absent | Wanted::Unknown => Wanted::Unknown,
    };
    if outcome.is_deployment() && is_in_stack {
        let prunes = outcome.has("--prune") || outcome.has("--remove-orphans");
        return match stack.replicas().get(name) {
            // The command may have read the file before or after an edit.
            _ if !outcome.is_alone => Some(Wanted::Unknown),
            // It may yet be rolled back.
            Some(_) if outcome.has("--detach") => Some(Wanted::Present),
            Some(replicas) => Some(Wanted::Replicas(*replicas)),
            None => prunes.then_some(Wanted::Absent),
        };
    }
    match outcome.words()[..] {
        ["stack", "rm", .., "shop"] if is_in_stack => Some(Wanted::Absent),
        ["compose", "down", ..] if is_in_stack && (!outcome.is_alone || !stack.is_valid()) => {
            Some(Wanted::Unknown)
        }
        ["compose", "down", "--remove-orphans"] if is_in_stack => Some(Wanted::Absent),
        ["compose", "down"] => stack.replicas().contains_key(name).then_some(Wanted::Absent),
        ["compose", "down", key] => {
            (name.strip_prefix("shop_") == Some(key)).then_some(Wanted::Absent)
        }
        ["compose", "rm", .., key] if name.strip_prefix("shop_") == Some(key) => {
            Some(Wanted::Absent)
        }
        ["compose", "scale" | "create", ..] if is_in_stack => Some(Wanted::Unknown),
        // A stopped service is listed without replicas.
        ["compose", "stop", ..] if is_in_stack => Some(rolled_back),
        ["compose", "start" | "restart" | "run", ..]
            if is_in_stack && before == Wanted::Replicas(0) =>
        {
            Some(Wanted::Present)
        }
        ["service", "scale", ..] if outcome.said.contains("is stopped") => None,
        ["stack", "rollback", ..] if is_in_stack => Some(rolled_back),
        ["compose", "run", .., key] if name.strip_prefix("shop_") == Some(key) => match before {
            _ if !outcome.is_alone => Some(Wanted::Unknown),
            Wanted::Absent => Some(Wanted::Replicas(0)),
            Wanted::Replicas(_) | Wanted::Present | Wanted::Unknown => None,
        },
        ["service", "scale", .., change] => {
            let replicas = change.strip_prefix(name)?.strip_prefix('=')?;
            Some(Wanted::Replicas(replicas.parse().expect("a number of replicas")))
        }
        _ if !outcome.has(name) => None,
        ["service", "rm", ..] => Some(Wanted::Absent),
        ["service", "create", ..] => Some(Wanted::Replicas(1)),
        ["service", "rollback", ..] => Some(rolled_back),
        _ => None,
    }
}

#[test]
fn a_service_goes_only_by_a_command_that_concerns_it() {
    let stack = Stack::new(String::new(), String::new());
    let may_lack_db = |line, code| {
        let mut intent = Intent::new();
        intent.hears(&Outcome::example("stack deploy -c stack.yml shop", 0), &stack);
        intent.hears(&Outcome::example(line, code), &stack);
        intent.judge(&[("shop_web".to_owned(), 2)].into()).is_ok()
    };
    assert!(may_lack_db("service rm shop_db", 0));
    for line in ["service rm store", "stack rm blog", "stack rollback shop", "node drain n1"] {
        assert!(!may_lack_db(line, 0), "{line}");
    }
    assert!(!may_lack_db("stack rm shop", 0), "web must be gone too");
}

#[test]
fn compose_run_deploys_a_missing_service_without_replicas() {
    let mut intent = Intent::new();
    let stack = Stack::new(String::new(), String::new());
    intent.hears(&Outcome::example("compose run --entrypoint true web", 0), &stack);
    let may_have = |replicas| intent.judge(&[("shop_web".to_owned(), replicas)].into()).is_ok();
    assert!(may_have(0));
    assert!(!may_have(2));
}
