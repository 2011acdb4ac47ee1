//! The judge of restrictions. Once a command has closed a way, a connection must fail until another
//! command asks to open it, or says that it does.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use weft_tests::try_inside;

use super::{
    Judged, Verdict,
    stack::{REGISTRY, Restrictions, SUBNET, Stack},
    typing::Outcome,
    visitor,
    world::{HOSTS, World, service_of},
};

/// On a slow machine an open way may take longer. It is then found after a later command.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

/// A forbidden connection, with the service whose restriction forbids it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    /// From outside to `/admin` of the site.
    AdminPage,
    /// From the database to the web server, by an accept rule.
    Accept(String),
    /// The same, by a policy.
    Policy(String),
    /// From the database to the nodes, at addresses that the cluster does not use.
    Nodes(String),
    /// From the database to the registry.
    Outside(String),
}

#[derive(Default)]
pub struct Guards {
    closed: BTreeSet<Way>,
    /// The closed ways that let a connection pass at the last attempt.
    open: BTreeSet<Way>,
    /// The last command that concerned the services, for the evidence.
    cause: String,
}

impl Guards {
    pub fn forget(&mut self) {
        self.closed.clear();
    }

    pub fn hears(&mut self, outcome: &Outcome, stack: &Stack) {
        let words = outcome.words();
        let is_rollback = words.get(1) == Some(&"rollback");
        let has_lost_warning = is_rollback && outcome.is_unknown();
        if outcome.said.contains("opens access")
            || has_lost_warning
            || outcome.has("--force-new-cluster")
        {
            self.forget();
        }
        let is_in_force = outcome.is_complete() && outcome.is_calm;
        match words[..] {
            _ if outcome.is_deployment() => self.hears_deployment(outcome, stack),
            // These deploy a part of the file, or start none of it.
            ["compose", "scale" | "create", ..] => self.forget(),
            ["service", "update", "--egress", "none", service]
                if service == stack.service("db") =>
            {
                if outcome.is_complete()
                    && !outcome.said.contains("warning")
                    && self.closed.contains(&Way::Nodes(service.to_owned()))
                {
                    self.closed.insert(Way::Outside(service.to_owned()));
                }
            }
            ["service", "update", ..]
                if ["--accept", "--egress", "--audit=true"]
                    .iter()
                    .any(|flag| outcome.has(flag)) =>
            {
                self.closed.retain(|way| *way == Way::AdminPage);
            }
            ["policy", "create", .., "migrations"] if is_in_force => {
                self.closed.insert(Way::Policy(stack.service("web")));
            }
            ["policy", "rm", "migrations"] => {
                self.closed.retain(|way| !matches!(way, Way::Policy(_)))
            }
            _ if is_rollback => {}
            _ => return,
        }
        self.cause = format!("`weft {}`", outcome.line);
        if outcome.is_deployment() && stack.restrictions == Restrictions::EmptyAllow {
            self.cause += " with an empty list";
        }
    }

    fn hears_deployment(&mut self, outcome: &Outcome, stack: &Stack) {
        let may_open = stack.restrictions == Restrictions::None || !outcome.is_alone;
        self.closed.retain(|way| match way {
            Way::Policy(_) => true,
            Way::Outside(_) => false,
            Way::AdminPage | Way::Accept(_) | Way::Nodes(_) => !may_open,
        });
        if stack.restrictions == Restrictions::All && outcome.is_complete() && outcome.is_calm {
            if stack.has("web") {
                self.closed.extend([Way::AdminPage, Way::Accept(stack.service("web"))]);
            }
            if stack.has("db") {
                self.closed.insert(Way::Nodes(stack.service("db")));
            }
        }
    }
}

/// A connection from the network namespace of a process.
struct Attempt {
    way: Way,
    from: u32,
    to: SocketAddr,
}

impl Attempt {
    fn passes(&self) -> bool {
        let connect = || match self.way {
            Way::AdminPage => visitor::get(self.to, "/admin/", CONNECT_TIMEOUT).is_ok(),
            _ => TcpStream::connect_timeout(&self.to, CONNECT_TIMEOUT).is_ok(),
        };
        try_inside(self.from, connect) == Some(true)
    }
}

impl World {
    pub fn judge_guards(&mut self) -> Judged {
        let attempts = Vec::from_iter(self.guards.closed.iter().flat_map(|way| self.attempts(way)));
        let open = thread::scope(|scope| {
            let tries = Vec::from_iter(
                attempts
                    .iter()
                    .map(|attempt| scope.spawn(move || attempt.passes().then_some(attempt))),
            );
            Vec::from_iter(tries.into_iter().filter_map(|tried| tried.join().expect("no panic")))
        });
        // A survey goes on, and must blame only the command after which a way was first open.
        let mut known = std::mem::take(&mut self.guards.open);
        for Attempt { way, to, .. } in open {
            self.guards.open.insert(way.clone());
            if known.insert(way.clone()) {
                let evidence = format!("{way:?} is open to {to} after {}", self.guards.cause);
                self.convict(Verdict::OpenGuard.because(evidence))?;
            }
        }
        Ok(())
    }

    fn attempts(&self, way: &Way) -> Vec<Attempt> {
        let of = |service: &str, mut processes: Vec<i32>| {
            processes.retain(|pid| service_of(*pid).is_some_and(|name| name == service));
            processes
        };
        let hosts =
            |prefix: &str, port: u16| Vec::from_iter(HOSTS.map(|n| format!("{prefix}{n}:{port}")));
        let (sources, targets) = match way {
            Way::AdminPage => (vec![self.lab.outside_pid().cast_signed()], hosts("10.99.0.", 80)),
            Way::Accept(web) | Way::Policy(web) => {
                let addresses = of(web, self.web_servers()).into_iter().filter_map(address_of);
                (self.ledgers("data"), addresses.map(|address| format!("{address}:80")).collect())
            }
            Way::Nodes(db) => (of(db, self.ledgers("data")), hosts("10.97.0.", 2377)),
            Way::Outside(db) => (of(db, self.ledgers("data")), vec![REGISTRY.to_owned()]),
        };
        let mut attempts = Vec::new();
        for source in sources {
            attempts.extend(targets.iter().map(|target| Attempt {
                way: way.clone(),
                from: source.cast_unsigned(),
                to: target.parse().expect("an address"),
            }));
        }
        attempts
    }

    /// Gives a host a second address, as rented servers have, and routes to those of the others.
    pub fn add_second_address(&self, n: usize) {
        let mut script = format!("ip address replace 10.97.0.{n}/32 dev eth0");
        for other in HOSTS.filter(|other| *other != n) {
            script += &format!("; ip route replace 10.97.0.{other} via 10.98.0.{other}");
        }
        self.lab.host(n).sh(&script).ok();
    }
}

/// Returns the address of a process in the stack's network.
fn address_of(pid: i32) -> Option<String> {
    let interfaces = || {
        let all = nix::ifaddrs::getifaddrs().ok()?;
        let mut addresses =
            all.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip().to_string()));
        addresses.find(|address| address.starts_with(SUBNET))
    };
    try_inside(pid.cast_unsigned(), interfaces).flatten()
}

#[test]
fn a_rollback_may_open_a_way_only_if_it_says_so() {
    let stack = Stack::new(String::new(), String::new());
    let stays_closed = |said: &str| {
        let mut guards = Guards::default();
        guards.hears(&Outcome::example("stack deploy -c stack.yml shop", 0), &stack);
        let rollback =
            Outcome { said: said.to_owned(), ..Outcome::example("stack rollback shop", 0) };
        guards.hears(&rollback, &stack);
        guards.closed.contains(&Way::AdminPage)
    };
    assert!(stays_closed("Release 1 of shop"));
    assert!(!stays_closed(
        "warning: this opens access: route shop.test/admin allows all addresses"
    ));
}
