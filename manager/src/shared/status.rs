//! gRPC statuses for errors of the store.

use tonic::{Code, Status};
use weft_model::fault::FaultId;
use weft_proto::convert::status::{RETRY, hinted, no_quorum, no_quorum_with_hint, outcome_unknown};

use super::Core;
use crate::store::{ProposeError, ReadError};

/// Hint if a disk is full.
const MAKE_ROOM: &str = "free disk space for the managers' state directories, and retry";

/// Hint if managers refuse each other's certificates because of the time.
const SET_CLOCKS: &str = "on both hosts: timedatectl set-ntp true";

/// Returns the status for a write that failed, or whose outcome is unknown.
pub(crate) fn write_failed(error: &ProposeError) -> Status {
    if matches!(error, ProposeError::Unknown { .. }) {
        return outcome_unknown(error.to_string());
    }
    let code = match error {
        ProposeError::NotLeader { .. }
        | ProposeError::NoQuorum
        | ProposeError::Unknown { .. }
        | ProposeError::Fatal(_)
        | ProposeError::Closed => Code::Unavailable,
        ProposeError::Overloaded { .. }
        | ProposeError::NoRoom { .. }
        | ProposeError::NoRoomElsewhere { .. } => Code::ResourceExhausted,
        ProposeError::TooBig { .. } => Code::InvalidArgument,
        ProposeError::Encode { .. } => Code::Internal,
    };
    let no_room =
        matches!(error, ProposeError::NoRoom { .. } | ProposeError::NoRoomElsewhere { .. });
    let hint = if no_room { Some(MAKE_ROOM) } else { (code == Code::Unavailable).then_some(RETRY) };
    hinted(code, error.to_string(), hint)
}

/// Returns the status for a read that may be outdated.
pub(crate) fn read_failed(error: &ReadError) -> Status {
    match error {
        ReadError::NoRoom { .. } => {
            hinted(Code::ResourceExhausted, error.to_string(), Some(MAKE_ROOM))
        }
        ReadError::NotLeader { .. }
        | ReadError::NoQuorum
        | ReadError::Timeout { .. }
        | ReadError::Fatal(_)
        | ReadError::Closed => hinted(Code::Unavailable, error.to_string(), Some(RETRY)),
    }
}

/// Returns the status for a cluster without a leader, with the managers that are missing.
pub(crate) fn no_leader(core: &Core) -> Status {
    let status = core.store.status();
    if let Some(refusal) = &status.condemned {
        return hinted(
            Code::FailedPrecondition,
            format!("this manager is excluded from the cluster: {refusal}"),
            None,
        );
    }
    let voters = status.voters.len();
    let message = if voters == 0 {
        "no leader: this manager has not been added to the cluster yet".to_owned()
    } else {
        let missing: Vec<_> = status.missing().iter().map(|voter| voter.address.as_str()).collect();
        if !missing.is_empty() {
            let needed = voters / 2 + 1;
            let clock = missing.iter().find_map(|address| core.channels.wrong_clock(address));
            let missing = missing.join(", ");
            let lost = format!(
                "the quorum is lost: {needed} of {voters} managers are needed, and these do not answer: {missing}"
            );
            if let Some(id) = cutting_fault(core) {
                let hint = format!("weft fault rm {id}");
                return no_quorum_with_hint(format!("{lost}; fault {id} is in force"), &hint);
            }
            return match clock {
                Some(why) => no_quorum_with_hint(format!("{lost}; {why}"), SET_CLOCKS),
                None => no_quorum(lost),
            };
        }
        "no leader: an election is in progress".to_owned()
    };
    hinted(Code::Unavailable, message, Some(RETRY))
}

/// Returns a fault in force between this manager and another one.
fn cutting_fault(core: &Core) -> Option<FaultId> {
    let state = core.store.view();
    let managers = || state.manager_nodes();
    let mut faults = state.faults().filter(|fault| {
        let affects = |other| {
            fault.spec.affects_nodes(core.node, other) || fault.spec.affects_nodes(other, core.node)
        };
        managers().any(|other| affects(other.id))
    });
    let lasts =
        |id| core.faults.end(&state, id, core.clock.now()).is_some_and(|end| !end.has_passed());
    faults.find(|fault| lasts(fault.id)).map(|fault| fault.id)
}
