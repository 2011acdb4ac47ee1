//! Runs the DNS server while the node has sandboxes, and keeps it up to date.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep_until};
use weft_model::error::chain;
use weft_overlay::{Dataplane, Reconciler};
use weft_proto::task::spawn_blocking;

use super::{Resolver, answers::Answers, connection::Connection, message::Request, rules::Rules};
use crate::helper::{Kind, Supervisor};

/// Time between two checks that the process answers. It is also kept for this long without sandboxes.
const CHECK: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(500);
/// Failed attempts in a row that make a problem of the node.
const FAILURES_MAX: u32 = 10;

pub(crate) struct Keeper {
    pub resolver: Arc<Resolver>,
    kernel: Arc<Reconciler>,
    supervisor: Supervisor,
    run_dir: PathBuf,
    /// `None` until the node knows the rules of its tasks.
    rules: Option<Arc<Rules>>,
    has_nftables: bool,
    /// Whether the kernel may allow more than the rules, because no process has taken them.
    is_unsettled: bool,
    /// Present while there is a connection.
    netlink_port: Option<u32>,
    last_needed: Option<Instant>,
    next_check: Option<Instant>,
    failures: u32,
}

impl Keeper {
    pub fn new(run_dir: &Path, kernel: Arc<Reconciler>) -> Self {
        Self {
            resolver: Arc::default(),
            kernel,
            supervisor: Supervisor::new(Kind::Resolver, run_dir),
            run_dir: run_dir.to_owned(),
            rules: None,
            has_nftables: false,
            is_unsettled: false,
            netlink_port: None,
            last_needed: None,
            next_check: None,
            failures: 0,
        }
    }

    /// Opens the addresses that tasks have resolved already, before the kernel restricts them.
    pub async fn prepare(&mut self, desired: &Dataplane) {
        let rules = Arc::new(Rules::of(desired));
        self.has_nftables = desired.host.nftables;
        if self.rules.as_ref() != Some(&rules) {
            self.rules = Some(Arc::clone(&rules));
            self.is_unsettled = true;
            // The next connection gets the rules from `serve`.
            let _ = self.call(|_, connection| connection.prepare(rules)).await;
        }
    }

    /// Closes the addresses that the rules no longer allow, after the kernel has the new ones.
    pub async fn settle(&mut self, verify: bool) {
        self.is_unsettled |= verify;
        if self.is_unsettled && self.has_nftables {
            // `serve` waits for the confirmation.
            let _ =
                self.call(move |_, connection| connection.send(&Request::Settle { verify })).await;
        }
    }

    /// Starts or stops the process, and returns when it has the present names.
    pub async fn serve(&mut self) {
        if self.is_needed() {
            self.last_needed = Some(Instant::now());
        }
        let is_kept = self.last_needed.is_some_and(|last| last.elapsed() < CHECK);
        *self.resolver.spare.lock() = (!self.rules_need_it()).then(|| self.run_dir.clone());
        let result = if is_kept {
            self.update().await
        } else {
            self.stop().await;
            Ok(())
        };
        self.failures = if result.is_ok() { 0 } else { self.failures + 1 };
        self.next_check =
            is_kept.then(|| Instant::now() + if result.is_ok() { CHECK } else { RETRY });
        let error =
            result.err().map(|error| format!("the DNS server does not run: {}", chain(&error)));
        if [1, FAILURES_MAX].contains(&self.failures) {
            tracing::error!(error, "failed to serve names");
        }
        *self.resolver.error.lock() = error.filter(|_| self.failures >= FAILURES_MAX);
        if std::mem::take(&mut self.is_unsettled) && self.netlink_port.is_none() {
            self.settle_without_process();
        }
    }

    /// Sends the changes between reconciliations, and returns when [`Self::serve`] has work. Cancel-safe.
    pub async fn changed(&mut self) {
        while let Some(due) = self.next_check {
            tokio::select! {
                () = self.supervisor.ended() => return,
                () = self.resolver.changed.notified(), if self.failures == 0 => {}
                () = sleep_until(due) => if !self.is_needed() {
                    return;
                },
            }
            if self.call(Resolver::send_names).await.is_err() {
                return;
            }
            self.next_check = Some(Instant::now() + CHECK);
        }
        std::future::pending().await
    }

    fn is_needed(&self) -> bool {
        !self.resolver.wanted.lock().sandboxes.is_empty() || self.rules_need_it()
    }

    fn rules_need_it(&self) -> bool {
        match &self.rules {
            // The queries of a job that has ended are still to be recorded.
            Some(rules) => !rules.sandboxes.is_empty() || !rules.counted.is_empty(),
            None => self.supervisor.is_used(),
        }
    }

    async fn update(&mut self) -> io::Result<()> {
        if self.netlink_port.is_some() {
            if self.call(Resolver::send_names).await.is_ok() {
                return Ok(());
            }
            self.kill().await;
        }
        let arguments = [self.run_dir.clone().into()];
        self.supervisor.ensure(&arguments).await.map_err(io::Error::other)?;
        let connected = self.connect().await;
        if connected.is_err() {
            self.kill().await;
        }
        connected
    }

    async fn connect(&mut self) -> io::Result<()> {
        *self.resolver.connection.lock() =
            Some(Connection::open(&self.run_dir.join(Kind::Resolver.socket()))?);
        let status = self.call(|_, connection| connection.status()).await?;
        self.set_netlink_port(Some(status.netlink_port));
        if let Some(rules) = self.rules.clone() {
            self.call(|_, connection| connection.prepare(rules)).await?;
            self.settle(true).await;
        }
        self.call(Resolver::send_names).await
    }

    /// A process that takes no calls would go on with old names and rules.
    async fn kill(&mut self) {
        self.supervisor.kill().await;
        self.set_netlink_port(None);
    }

    async fn stop(&mut self) {
        self.supervisor.stop().await;
        self.set_netlink_port(None);
        *self.resolver.connection.lock() = None;
        self.resolver.wanted.lock().removed.clear();
    }

    /// A rule is revoked even if the process cannot start.
    fn settle_without_process(&self) {
        let Some(rules) = self.rules.as_ref().filter(|_| self.has_nftables) else { return };
        let settled = Answers::open(&self.run_dir).map(|mut answers| {
            answers.prepare(rules);
            answers.settle(true);
            answers.warning
        });
        if let Some(error) = settled.unwrap_or_else(|error| Some(error.to_string())) {
            tracing::warn!(error, "failed to apply the rules for names");
        }
    }

    fn set_netlink_port(&mut self, port: Option<u32>) {
        self.kernel.replace_ignored_port(std::mem::replace(&mut self.netlink_port, port), port);
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Resolver, &mut Connection) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let resolver = Arc::clone(&self.resolver);
        spawn_blocking(move || resolver.call(|connection| call(&resolver, connection))).await?
    }
}
