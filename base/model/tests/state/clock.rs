//! Clocks that were wrong.

use std::time::Duration;

use weft_model::{
    Command, State,
    object::{ClientCertificate, ClientRole, ExtraToken},
    schema::VERSION,
    spec::Role,
};

use crate::support::{apply_at, cluster_of, node_id, running};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Issues a join token and a revoked certificate now, and again a year later.
fn issue_twice(state: &mut State) {
    for (number, now) in [(7, state.now()), (8, state.now() + 365 * DAY)] {
        let certificate = ClientCertificate {
            serial: number.to_string(),
            name: "ci".into(),
            issued: now,
            expires: now + DAY,
            revoked: Some(now),
            client_role: ClientRole::Admin,
            former_root: false,
        };
        let token = ExtraToken {
            secret: [number; 16],
            role: Role::Worker,
            expires: Some(now + DAY),
            uses: None,
        };
        for command in [Command::NoteClient { certificate }, Command::MintToken { token }] {
            apply_at(state, now, command).unwrap();
        }
    }
}

#[test]
fn a_clock_that_was_ahead_deletes_no_revocation_and_no_token() {
    let mut state = cluster_of([(node_id(1), running(1, VERSION))]);
    let right = state.now() + DAY / 2;
    issue_twice(&mut state);
    let rewind = state.rewind_to(right).unwrap();
    apply_at(&mut state, right, rewind).unwrap();
    assert_eq!(state.now(), right);
    assert!(state.client("7").is_some());
    assert_eq!(state.role_of_token(&[7; 16]), Ok(Role::Worker));
}
