//! Receives messages: [`RaftContext`] checks them, then the Raft library handles them.

use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Machine;
use crate::assembly::Assembly;
use crate::codec;
use crate::context::RaftContext;
use crate::disk_space::Space;
use crate::fence::Refusal;
use crate::files::Files;
use crate::identity;
use crate::machine::{Raft, View};
use crate::message::{Answer, Appended, Ballot, Body, Request, Response, SnapshotPiece};
use crate::snapshot;
use crate::types::{Snapshot, TypeConfig};

/// The receiving side of a store.
pub(crate) struct Inbox<M: Machine> {
    raft: Raft<M>,
    context: Arc<RaftContext>,
    view: Arc<View<M>>,
    files: Files,
    arriving: Mutex<Assembly>,
}

impl<M: Machine> Inbox<M> {
    pub(crate) fn new(
        raft: Raft<M>,
        context: Arc<RaftContext>,
        view: Arc<View<M>>,
        files: Files,
    ) -> Self {
        Inbox { raft, context, view, files, arriving: Mutex::default() }
    }

    /// Handles a message from manager `proved` and returns the encoded answer.
    pub(crate) async fn handle(&self, proved: u64, bytes: &[u8]) -> Bytes {
        let result = self.try_handle(proved, bytes).await;
        if let Err(refusal) = &result {
            tracing::debug!(peer = proved, refusal = %refusal, "Raft message refused");
        }
        let (from, shown, space) =
            (self.context.number, self.context.shown(), self.context.room.space());
        let response = Response { from, shown, result, space };
        match codec::encode("an answer", &response) {
            Ok(bytes) => Bytes::from(bytes),
            Err(error) => {
                // The sender cannot decode an empty answer, and retries later.
                tracing::error!(%error, "failed to encode the answer to a Raft message");
                Bytes::new()
            }
        }
    }

    async fn try_handle(&self, proved: u64, bytes: &[u8]) -> Result<Answer, Refusal> {
        let request: Request = codec::decode("a message", bytes)
            .map_err(|error| Refusal::Unreadable { reason: error.to_string() })?;
        if self.context.may_join(&request.cluster) {
            // Must come before the log gets anything of that group.
            identity::move_to(&self.files, &request.cluster, self.context.number)
                .map_err(|error| Refusal::Unreadable { reason: error.to_string() })?;
            self.context.set_group(&request.cluster);
        }
        self.context.check_request(proved, &request)?;
        let raft = &self.raft;
        match request.body {
            Body::Append(rpc) => {
                let term = rpc.vote.leader_id.term;
                self.context.lag().record_message(request.from, term, Instant::now());
                check_commands(&rpc, &self.view)?;
                // Reads wait for the empty entry of a new leader, which fits where votes do. The
                // leader sends it together with entries that are here already.
                let applied = *self.view.applied.borrow();
                let mut new = rpc.entries.iter().filter(|entry| entry.log_id.index > applied);
                if new.any(|entry| !matches!(entry.payload, EntryPayload::Blank)) {
                    self.check_room(0)?;
                }
                let appended = Appended::from(raft.append_entries(rpc).await.map_err(stopped)?);
                if !matches!(appended, Appended::HigherVote(_)) {
                    self.context.follows(request.from);
                }
                Ok(Answer::Append(appended))
            }
            Body::Vote(ballot) => {
                self.context.lag().postpone_election(Instant::now());
                raft.vote(self.vote_request(ballot)).await.map(Answer::Vote).map_err(stopped)
            }
            Body::PreVote(ballot) => {
                raft.pre_vote(self.vote_request(ballot)).await.map(Answer::Vote).map_err(stopped)
            }
            Body::Transfer(rpc) => {
                raft.handle_transfer_leader(rpc).await.map(Answer::Transfer).map_err(stopped)
            }
            Body::Snapshot(piece) => self.take_piece(request.from, piece).await,
        }
    }

    fn vote_request(&self, ballot: Ballot) -> VoteRequest<TypeConfig> {
        ballot.into_request(self.raft.server_metrics().borrow_watched().vote)
    }

    /// Refuses data that would not fit on the disk: `bytes`, or anything once the reserve is nearly
    /// used up. The leader retries until there is space.
    fn check_room(&self, bytes: u64) -> Result<(), Refusal> {
        let (room, number) = (&self.context.room, self.context.number);
        let free = room.free();
        if room.space() == Space::Out || free < bytes {
            return Err(Refusal::NoRoom { number, free });
        }
        Ok(())
    }

    async fn take_piece(&self, from: u64, piece: SnapshotPiece) -> Result<Answer, Refusal> {
        self.check_room(piece.total)?;
        let vote = piece.vote;
        let added = {
            let mut arriving = self.arriving.lock();
            arriving.add(from, &piece)?
        };
        let Some(sealed) = added else { return Ok(Answer::Piece) };
        // The library treats a snapshot that cannot be installed as a disk error, and stops.
        let unpacked = snapshot::unpack(&sealed)
            .and_then(|(meta, state)| self.view.decode::<M>("the state", &state).map(|_| meta));
        let meta = unpacked.map_err(|error| Refusal::Unreadable { reason: error.to_string() })?;
        let snapshot = Snapshot { meta, snapshot: sealed };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Answer::Snapshot { vote: installed.vote })
    }
}

/// Refuses commands that this version cannot decode. Once in the log they would stop this manager
/// when they are applied; if refused, they arrive again after its upgrade.
fn check_commands<M: Machine>(
    rpc: &AppendEntriesRequest<TypeConfig>,
    view: &View<M>,
) -> Result<(), Refusal> {
    for entry in &rpc.entries {
        if let EntryPayload::Normal(command) = &entry.payload {
            let proposal = view
                .decode("a command", &command.0)
                .map_err(|error| Refusal::UnknownCommand { reason: error.to_string() })?;
            view.decoded.keep(entry.log_id.index, command.0.clone(), proposal);
        }
    }
    Ok(())
}

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::Stopped { reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::types::{Blob, Entry, Vote, log_id};

    /// A state machine of an earlier version, with one command.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    struct Old;

    #[derive(Clone, Debug, Serialize, Deserialize)]
    enum OldCommand {
        Known,
    }

    impl Machine for Old {
        type Proposal = OldCommand;
        type Outcome = ();

        fn apply(&mut self, _index: u64, OldCommand::Known: &OldCommand) {}
    }

    #[derive(Serialize)]
    enum NewCommand {
        Known,
        Added { by: u8 },
    }

    fn append(command: &NewCommand) -> AppendEntriesRequest<TypeConfig> {
        let bytes = codec::encode("a command", command).expect("encodes");
        let entry =
            Entry { log_id: log_id(1, 1), payload: EntryPayload::Normal(Blob(bytes.into())) };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![entry],
            leader_commit: None,
        }
    }

    #[test]
    fn a_command_of_a_later_version_is_not_acknowledged() {
        let check =
            |command| check_commands::<Old>(&append(&command), &View::new(Default::default()));
        assert_eq!(check(NewCommand::Known), Ok(()));
        let refused = check(NewCommand::Added { by: 2 });
        assert!(matches!(refused, Err(Refusal::UnknownCommand { .. })), "{refused:?}");
    }
}
