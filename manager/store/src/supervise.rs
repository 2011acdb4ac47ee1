//! Background tasks that observe the library: leadership, membership, health and disk space.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant, ServerState};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use weft_proto::vital;

use crate::context::RaftContext;
use crate::disk_space::Space;
use crate::fence::Fence;
use crate::files::Files;
use crate::identity;
use crate::log::invalid;
use crate::machine::{Raft, Work};
use crate::types::TypeConfig;
use crate::{FatalError, Leadership, Machine, Peer, Role, Timings};

/// Interval for saving what is remembered of the peers. Up to this much may be lost, so only stores
/// that went back by more are detected.
const SAVE_PEERS_INTERVAL: Duration = Duration::from_secs(2);
/// Number of leases (`election_max`) without an answer after which leadership counts as lost; the
/// lag is added. A leader without a majority for that long no longer reports itself as the leader,
/// and followers no longer report a leader that was silent for that long: by then there is another
/// leader or none.
const LOST_AFTER_LEASES: u32 = 2;

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Signals {
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) fatal: watch::Sender<Option<FatalError>>,
    closing: AtomicBool,
}

impl Signals {
    /// Marks the following stop of the engine as intended.
    pub(crate) fn closing(&self) {
        self.closing.store(true, Ordering::SeqCst);
    }

    fn died(&self, reason: String) {
        self.leadership.send_modify(|now| {
            now.role = Role::Stopped;
            now.leader = None;
        });
        if !self.closing.load(Ordering::SeqCst) {
            tracing::error!(reason, "the Raft engine has failed");
            self.fatal.send_replace(Some(FatalError { reason }));
        }
    }
}

pub(crate) fn start<M: Machine>(
    tasks: &mut JoinSet<()>,
    raft: &Raft<M>,
    context: &Arc<RaftContext>,
    signals: &Arc<Signals>,
    (files, work): (Files, Work),
    about: (u64, Timings),
) {
    tasks.spawn(vital::finite(
        "Raft",
        follow_server(raft.clone(), context.clone(), signals.clone(), about),
    ));
    tasks.spawn(vital::finite("Raft", watch_health(raft.clone(), signals.clone())));
    tasks.spawn(vital::finite("Raft", stand_down(raft.clone(), context.clone())));
    tasks.spawn(vital::finite(
        "Raft",
        watch_disk_space(raft.clone(), context.clone(), signals.clone(), work),
    ));
    tasks.spawn(vital::finite("Raft", save_peers(context.clone(), files, work)));
}

/// Keeps leadership and membership up to date.
async fn follow_server<M: Machine>(
    raft: Raft<M>,
    context: Arc<RaftContext>,
    signals: Arc<Signals>,
    (number, timings): (u64, Timings),
) {
    let mut metrics = raft.server_metrics();
    // The library does not signal the loss of the majority or the leader, so check regularly.
    let mut look_again = tokio::time::interval(timings.heartbeat);
    look_again.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leads_since = None;
    let mut last_acked = None;
    // Leader according to the library, and since when.
    let mut named = (None, tokio::time::Instant::now());
    loop {
        let now = metrics.borrow_and_update().clone();
        context.set_membership(now.membership_config.clone());
        let time = tokio::time::Instant::now();
        let has_peers = now.membership_config.voter_ids().nth(1).is_some();
        let acked = raft.metrics().borrow_watched().last_quorum_acked.filter(|_| has_peers);
        if let Some(before) = last_acked.filter(|before| acked > Some(*before)) {
            // The majority has answered again.
            context.lag().record_delay(before.elapsed(), time);
        }
        last_acked = acked;
        let patience = timings.election_max * LOST_AFTER_LEASES + context.lag().get(time);
        let has_waited = context.lag().allows_election(time);
        // An earlier store may have had this number. The log then names it as a voter, perhaps the
        // only one, and this store would elect itself as soon as it reads that entry.
        raft.runtime_config().elect(context.may_stand() && has_waited);
        let told = if now.state == ServerState::Leader && now.current_leader == Some(number) {
            let since = *leads_since.get_or_insert_with(tokio::time::Instant::now);
            leading(&raft, &now, since.elapsed(), patience)
        } else {
            leads_since = None;
            if named.0 != now.current_leader {
                named = (now.current_leader, tokio::time::Instant::now());
            }
            let silence = |leader| context.silence_of(leader).unwrap_or(named.1.elapsed());
            let mut told = following(&now);
            told.leader = told.leader.filter(|leader| silence(leader.number) < patience);
            told
        };
        // An excluded store may still be the only voter that it knows.
        let told = match *context.condemned().borrow() {
            Some(_) => Leadership { leader: None, role: Role::Follower, ..told },
            None => told,
        };
        signals.leadership.send_if_modified(|seen| {
            let changed = *seen != told;
            *seen = told;
            changed
        });
        tokio::select! {
            biased;
            changed = metrics.changed() => if changed.is_err() { return },
            _ = look_again.tick() => {}
        }
    }
}

type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// Returns the leadership of a leader, which counts only if a majority has answered within
/// `patience`.
fn leading<M: Machine>(
    raft: &Raft<M>,
    now: &ServerMetrics,
    led_for: Duration,
    patience: Duration,
) -> Leadership {
    let alone = now.membership_config.voter_ids().take(2).count() == 1;
    let acked = raft.metrics().borrow_watched().last_quorum_acked.map(|at| at.elapsed());
    let silent_for = acked.map_or(led_for, |acked| acked.min(led_for));
    if alone || silent_for < patience {
        return Leadership { role: Role::Leader, ..following(now) };
    }
    Leadership { leader: None, role: Role::Follower, ..following(now) }
}

/// Returns the leadership as seen by any other manager.
fn following(now: &ServerMetrics) -> Leadership {
    let leader = now.current_leader.map(|number| Peer {
        number,
        address: now
            .membership_config
            .get_node(&number)
            .map_or_else(String::new, |record| record.address.clone()),
    });
    // A leader that has seen a higher term no longer leads, whatever its state says.
    let role = match role(now.state) {
        Role::Leader => Role::Follower,
        other @ (Role::Follower | Role::Candidate | Role::Learner | Role::Stopped) => other,
    };
    Leadership { leader, term: now.vote.leader_id.term, role }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::Stopped,
    }
}

/// Signals a failure of the engine.
async fn watch_health<M: Machine>(raft: Raft<M>, signals: Arc<Signals>) {
    // These metrics close with the engine, and change less often than the others.
    let mut server = raft.server_metrics();
    while server.changed().await.is_ok() {}
    let state = raft.metrics().borrow_watched().running_state.clone();
    signals.died(state.err().map_or("its task has ended".to_owned(), |error| error.to_string()));
}

/// Prevents an excluded store from standing for election. It cannot vote either, because it refuses
/// every message.
async fn stand_down<M: Machine>(raft: Raft<M>, context: Arc<RaftContext>) {
    let mut condemned = context.condemned();
    let mut stands_down = false;
    while condemned.wait_for(|refusal| refusal.is_some() != stands_down).await.is_ok() {
        stands_down = !stands_down;
        raft.runtime_config().elect(context.may_stand());
        raft.runtime_config().heartbeat(!stands_down);
    }
}

/// Logs when the disk is nearly full, and transfers leadership to a manager with enough space.
async fn watch_disk_space<M: Machine>(
    raft: Raft<M>,
    context: Arc<RaftContext>,
    signals: Arc<Signals>,
    work: Work,
) {
    let mut told = Space::Enough;
    let mut every = tokio::time::interval(DISK_CHECK_INTERVAL);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        let room = context.room.clone();
        let looked = work.run(move || Ok((room.space(), room.free(), room.keep_ahead()))).await;
        let Ok((space, free, kept)) = looked else { continue };
        if space != told {
            match space {
                Space::Enough => tracing::info!(free, "the disk has enough free space again"),
                Space::Low | Space::Out => {
                    tracing::error!(
                        free,
                        reserve = context.room.reserve,
                        "the disk is nearly full"
                    );
                }
            }
            told = space;
            if let Err(error) = kept {
                tracing::warn!(%error, "failed to reserve disk space for votes");
            }
        }
        let leads = signals.leadership.borrow().is_leader();
        if let Some(to) = successor(&raft, &context).filter(|_| leads && space != Space::Enough) {
            tracing::warn!(to, "transferring leadership to a manager with free disk space");
            // Fails only if the engine has stopped, which is reported elsewhere.
            let _ = raft.trigger().transfer_leader(to).await;
        }
    }
}

/// Returns the most up-to-date voter with enough disk space.
fn successor<M: Machine>(raft: &Raft<M>, context: &RaftContext) -> Option<u64> {
    let metrics = raft.metrics().borrow_watched().clone();
    let (short, refusals) = (context.short_of_room(), context.refusals());
    let able = |number: &u64| {
        *number != context.number && !short.contains(number) && !refusals.contains_key(number)
    };
    let matched = metrics.replication.unwrap_or_default();
    let voters = metrics.membership_config.voter_ids().filter(able);
    // A voter that has not answered in this term may be unreachable.
    voters
        .filter_map(|number| Some((matched.get(&number).copied().flatten()?, number)))
        .max()
        .map(|(_, number)| number)
}

async fn save_peers(context: Arc<RaftContext>, files: Files, work: Work) {
    let mut written = Fence::default();
    let mut every = tokio::time::interval(SAVE_PEERS_INTERVAL);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        let now = context.fence();
        if now == written {
            continue;
        }
        let (files, fence) = (files.clone(), now.clone());
        match work.run(move || identity::write_peers(&files, &fence).map_err(invalid)).await {
            Ok(()) => written = now,
            Err(error) => tracing::warn!(%error, "failed to save the peers file"),
        }
    }
}
