//! `weft cluster upgrade`: replaces the program of one node after the other.

use std::{
    collections::BTreeMap,
    fs::DirBuilder,
    os::unix::fs::DirBuilderExt as _,
    time::{Duration, Instant},
};

use futures::future::join_all;
use weft_client::{Client, Connection, Error, Login, once};
use weft_install::{Release, Server, Source, check, health};
use weft_proto::v1;

use super::{all, doctor, open, print_rows, progress, upload, warn};
use crate::{
    args::{cluster::BackupArgs, servers::UpgradeArgs},
    commands::{Context, autolock, backup::backup, contexts},
    error::{CliError, Result},
};

const WHAT: &str = "cluster upgrade";
/// Time for nodes to find a new leader, which an interrupted upgrade may have caused.
const SETTLE: Duration = Duration::from_secs(20);

/// The files for each host that needs them, by its position.
type Work = BTreeMap<usize, Release>;

struct Upgrade<'a> {
    args: &'a UpgradeArgs,
    servers: Vec<Server>,
    /// The daemon of `--host` or the context, if none of the hosts is a manager.
    outside: Option<Client>,
    unlock_key: Option<String>,
}

pub async fn run(connection: &Connection, args: &UpgradeArgs, context: &mut Context<'_>) -> Result {
    let mut source = Source::new(args.install.from.as_deref())?;
    let mut upgrade = Upgrade { args, servers: Vec::new(), outside: None, unlock_key: None };
    upgrade.connect(connection, context).await?;
    let mut work = upgrade.inspect(&mut source, context).await?;
    if args.install.plan {
        return upgrade.plan(work, context).await;
    }
    contexts::remember(&upgrade.servers, None)?;
    if !work.is_empty() {
        upgrade.prepare(&work, context).await?;
        let done = upgrade.roll(&mut work, context).await;
        join_all(work.keys().map(|index| upgrade.servers[*index].discard())).await;
        done?;
    }
    let nodes = upgrade.nodes(args.install.timeout).await?;
    let version = &upgrade.servers[0].info.version;
    match nodes.iter().filter(|node| node.engine_version == *version).count() {
        count if count == nodes.len() => context.line(&format!("All nodes run {version}.")),
        count => context.line(&format!("{count} of {} nodes run {version}.", nodes.len())),
    }
}

impl Upgrade<'_> {
    /// Logs in to the named hosts, or else to all nodes.
    async fn connect(&mut self, connection: &Connection, context: &mut Context<'_>) -> Result {
        let mut logins = self.args.hosts.clone();
        if logins.is_empty() {
            logins.extend(Login::of_uri(&connection.host));
        }
        self.open(&logins, context).await?;
        if self.manager().is_err() {
            let client = Client::connect(connection).await.map_err(|error| {
                Error::refused(WHAT, error).or_hint("name the hosts, with a manager among them")
            });
            self.outside = Some(client?);
        }
        if self.args.hosts.is_empty() {
            let mut nodes = health::nodes(self.manager()?).await?;
            nodes.retain(|node| self.servers.iter().all(|it| it.info.node_id != node.id));
            nodes.sort_by_key(|node| node.number);
            let logins = super::logins_of(&nodes, "upgrade", context)?;
            self.open(&logins, context).await?;
        }
        Ok(())
    }

    /// Logs in, and revives the daemons that an interrupted upgrade has left dead or locked.
    async fn open(&mut self, logins: &[Login], context: &mut Context<'_>) -> Result {
        open(logins, &mut self.servers, context).await?;
        for index in (0..self.servers.len()).filter(|_| !self.args.install.plan) {
            let server = &mut self.servers[index];
            if server.facts.is_pending && !server.is_running() {
                progress(server, "going back to the former program", context);
                server.revert(self.args.install.timeout).await?;
            }
            if server.info.locked && self.unlock_key.is_none() {
                self.unlock_key = Some(autolock::read_key(context)?);
            }
            self.unlock(index).await?;
        }
        let running = self.servers.iter().map(|server| {
            server.client().map_err(|error| error.or_hint("start it, or name only the other hosts"))
        });
        all(running, context).map(drop)
    }

    fn manager(&self) -> Result<&Client, Error> {
        let own = self.servers.iter().find(|server| server.info.is_manager);
        let client = own.and_then(|server| server.client().ok()).or(self.outside.as_ref());
        client.ok_or_else(|| Error::refused(WHAT, "no manager answers"))
    }

    /// Returns the nodes once the hosts and all managers are ready: the restart of a manager while
    /// another is away could cost the quorum. A host in the middle of its upgrade is judged later.
    async fn nodes(&self, patience: Duration) -> Result<Vec<v1::Node>, Error> {
        let look = async || {
            let nodes = health::nodes(self.manager()?).await?;
            let matters = |node: &&v1::Node| {
                let server = self.servers.iter().find(|it| it.info.node_id == node.id);
                server.map_or(health::is_manager(node), |it| !it.facts.is_pending)
            };
            nodes.iter().filter(matters).try_for_each(health::ready)?;
            Ok(nodes)
        };
        health::wait(WHAT, patience, look).await
    }

    /// Checks the cluster and the hosts, and prints those that need nothing.
    async fn inspect(&self, source: &mut Source, context: &mut Context<'_>) -> Result<Work> {
        let nodes = health::nodes(self.manager()?).await?;
        check::upgradable(WHAT, &nodes)?;
        let releases = self.servers.iter().map(|server| {
            health::node_of(server, &nodes)?;
            source.release(server.name(), &server.facts)
        });
        let releases = all(releases, context)?;
        let runs = self.servers.iter().zip(&releases).map(|(server, it)| server.runs(it));
        let runs = all(join_all(runs).await, context)?;
        let (mut work, mut rows) = (Work::new(), Vec::new());
        for (index, (server, release)) in self.servers.iter().zip(releases).enumerate() {
            if runs[index] && !server.facts.is_pending {
                rows.push(vec![
                    server.name().into(),
                    server.info.version.clone(),
                    "up to date".into(),
                ]);
            } else {
                check::room(server, &release)?;
                work.insert(index, release);
            }
        }
        self.nodes(SETTLE.min(self.args.install.timeout)).await?;
        // An interrupted upgrade has passed this check, and may have caused a problem to undo.
        let is_resumed = self.servers.iter().any(|server| server.facts.is_pending);
        if !work.is_empty() && !self.args.force && !is_resumed {
            let mut problems = doctor(&Vec::from_iter(&self.servers), context).await?;
            if !problems.is_empty() {
                let error = Error::refused(WHAT, "the cluster has these problems");
                problems.push(error.or_hint("fix them, or ignore them with --force"));
            }
            all::<()>(problems.into_iter().map(Err), context)?;
        }
        print_rows(&rows, context);
        Ok(work)
    }

    /// Returns the host whose turn it is. The leader may change during the upgrade.
    async fn next(&self, work: &Work) -> Result<Option<usize>> {
        let nodes = self.nodes(self.args.install.timeout).await?;
        Ok(work.keys().copied().min_by_key(|index| {
            let server = &self.servers[*index];
            let status = health::node_of(server, &nodes).ok().and_then(|it| it.manager.as_ref());
            (!server.facts.is_pending, status.map(|status| status.leader))
        }))
    }

    async fn plan(&self, mut work: Work, context: &mut Context<'_>) -> Result {
        let mut rows = Vec::new();
        while let Some(index) = self.next(&work).await? {
            let server = &self.servers[index];
            let change = format!("would install {}", work[&index].path().display());
            rows.push(vec![server.name().into(), server.info.version.clone(), change]);
            work.remove(&index);
        }
        print_rows(&rows, context);
        Ok(())
    }

    /// Does all that can fail without a restart.
    async fn prepare(&mut self, work: &Work, context: &mut Context<'_>) -> Result {
        let manager = self.manager()?.clone();
        let info = once!(manager, WHAT, cluster.info(v1::InfoRequest {}))?;
        let will_lock = info.cluster.is_some_and(|spec| spec.autolock)
            && work.keys().any(|index| self.servers[*index].info.is_manager);
        if will_lock && self.unlock_key.is_none() {
            // The cluster would tell the key, but after an interruption only the user's copy helps.
            let (typed, key) =
                (autolock::read_key(context)?, autolock::get(&manager, false).await?);
            if !typed.eq_ignore_ascii_case(&key) {
                let why = "managers lock when they restart, and this is not their unlock key";
                return Err(CliError::refused(WHAT, why).or_hint(
                    "type it, or give it on standard input; `weft cluster unlock-key` shows it",
                ));
            }
            self.unlock_key = Some(key);
        }
        let file = match &self.args.backup {
            Some(file) => file.clone(),
            None => {
                let dir = contexts::required_file()?.with_file_name("backups");
                let made = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
                made.map_err(|source| CliError::io(dir.display(), source))?;
                let id = info.cluster_id.chars().filter(char::is_ascii_hexdigit).take(12);
                let time = (context.now)().strftime("%Y%m%dT%H%M%SZ");
                dir.join(format!("{}-{time}.backup", String::from_iter(id)))
            }
        };
        backup(&manager, &BackupArgs { file }, context).await?;
        let accept = async |server: &Server, version: &str| {
            let own = &server.info.version;
            if check::numbers(version) < check::numbers(own) && !self.args.force {
                let why = format!("it runs {own}, which is newer than {version}");
                return Err(server.refused(why).or_hint("use a newer program, or --force"));
            }
            Ok(())
        };
        let uploads = work.iter().map(|(index, release)| (&self.servers[*index], release));
        upload(&Vec::from_iter(uploads), accept, context).await
    }

    async fn roll(&mut self, work: &mut Work, context: &mut Context<'_>) -> Result {
        let width = self.servers.iter().map(|server| server.name().len()).max().unwrap_or(0);
        while let Some(index) = self.next(work).await? {
            let (start, before) = (Instant::now(), self.servers[index].info.version.clone());
            self.replace(index, context).await.map_err(|error| {
                error.with_hint("the upgrade has stopped; fix the cause, and run it again".into())
            })?;
            work.remove(&index);
            let server = &self.servers[index];
            let row = vec![
                format!("{:width$}", server.name()),
                format!("{before} -> {}", server.info.version),
                format!("ready after {:.0}s", start.elapsed().as_secs_f64().ceil()),
            ];
            print_rows(&[row], context);
        }
        Ok(())
    }

    async fn replace(&mut self, index: usize, context: &mut Context<'_>) -> Result<(), Error> {
        let patience = self.args.install.timeout;
        progress(&self.servers[index], "restarting the daemon", context);
        let outcome = match self.servers[index].switch(patience).await {
            Ok(()) => self.returned(index).await,
            failed => failed,
        };
        if let Err(error) = outcome {
            return Err(self.go_back(index, error, context).await);
        }
        if self.servers[index].facts.is_packaged {
            progress(&self.servers[index], "installing the package", context);
            let installed = self.servers[index].install_package(patience).await;
            installed.and(self.returned(index).await)?;
        }
        self.servers[index].keep().await?;
        self.servers[index].facts.is_pending = false;
        Ok(())
    }

    /// Restores a node after `error`, unless the host has done so itself. Returns the last error.
    async fn go_back(
        &mut self,
        index: usize,
        mut error: Error,
        context: &mut Context<'_>,
    ) -> Error {
        let server = &mut self.servers[index];
        if server.facts.is_pending {
            CliError::from(error).report(context.err);
            progress(server, "going back to the former program", context);
            if let Err(error) = server.revert(self.args.install.timeout).await {
                if let Err(locked) = self.unlock(index).await {
                    warn(&locked.to_string(), context);
                }
                return error;
            }
            error = server
                .refused("the node did not become ready; the host runs its former program again");
        }
        if let Err(later) = self.returned(index).await {
            warn(&later.to_string(), context);
        }
        error
    }

    /// Waits until a restarted node works. Its own word is needed too, because the managers may not
    /// have noticed that it was away.
    async fn returned(&mut self, index: usize) -> Result<(), Error> {
        let name = self.servers[index].name().to_owned();
        health::wait(&name, self.args.install.timeout, async || {
            if self.servers[index].ask().await.is_err() {
                self.servers[index].look().await?;
            }
            self.unlock(index).await?;
            let server = &self.servers[index];
            let manager = if server.info.is_manager { server.client()? } else { self.manager()? };
            let findings = health::findings(server).await?;
            health::ready(health::node_of(server, &health::nodes(manager).await?)?)?;
            let counts = |it: &&v1::DoctorFinding| match it.check.as_str() {
                "session" => it.severity() != v1::DoctorSeverity::Ok,
                _ => health::is_serious(it) && !self.args.force,
            };
            findings.iter().find(counts).map_or(Ok(()), |it| Err(health::error(server, it)))
        })
        .await
    }

    async fn unlock(&mut self, index: usize) -> Result<(), Error> {
        let server = &mut self.servers[index];
        let Some(key) = self.unlock_key.clone().filter(|_| server.info.locked) else {
            return Ok(());
        };
        let client = server.client()?;
        once!(client, server.name(), cluster.unlock(v1::UnlockRequest { key }))?;
        server.ask().await
    }
}
