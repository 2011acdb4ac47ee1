//! Completes the rotation of the root certificate once all nodes have a certificate of the next
//! root.

use weft_model::Command;

use crate::draft::Draft;

pub(crate) fn run(draft: &mut Draft) {
    if !draft.state().may_finish_root_rotation() {
        return;
    }
    let rotation = draft.state().cluster().and_then(|cluster| cluster.root_rotation.clone());
    // `State::apply` does not check the users, because stored logs must keep their results.
    if let Some(rotation) = rotation
        && (!rotation.keep_clients || draft.state().ending_credentials(draft.now()).is_empty())
    {
        draft.decide(Command::FinishRootRotation { id: rotation.id.clone() });
    }
}
