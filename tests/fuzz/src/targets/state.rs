//! State of the cluster after arbitrary commands.

use std::time::Duration;

use weft_model::{Command, Proposal, State, Time};

/// Maximum number of commands per input, because checking the whole state takes longer than
/// changing it.
const COMMANDS: usize = 24;

/// Commands as JSON, one per line, applied to an empty state. `@` and a hexadecimal digit stand for
/// an ID of 64 such digits.
pub fn log(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let mut state = State::default();
    let mut now = Time(1_000);
    for line in text.lines().take(COMMANDS) {
        let Ok(command) = serde_json::from_str::<Command>(&expand_ids(line)) else { continue };
        now = now + Duration::from_secs(1);
        let before = state.clone();
        let proposal = Proposal { request: None, now, commands: vec![command], note: None };
        let outcome = state.apply(state.revision() + 1, &proposal);
        assert_eq!(state.check(), [], "{line}");
        if outcome.into_result().is_err() {
            // Only the time may have changed.
            let nothing = Proposal { commands: Vec::new(), ..proposal };
            let mut untouched = before;
            untouched.apply(untouched.revision() + 1, &nothing);
            assert!(state == untouched, "a rejected command changed the state: {line}");
        }
    }
    check_encoding(&state);
}

/// Checks that the state and the assignments of its nodes can be encoded and decoded.
fn check_encoding(state: &State) {
    let bytes = rmp_serde::to_vec_named(state).expect("the state can be encoded");
    let again: State =
        weft_proto::msgpack::decode(&bytes).expect("the encoded state can be decoded");
    assert!(again == *state, "the decoded state differs");
    for node in state.nodes() {
        let assignments = state.assignments(node.id);
        let bytes = rmp_serde::to_vec_named(&assignments).expect("assignments can be encoded");
        let again =
            weft_proto::msgpack::decode(&bytes).expect("encoded assignments can be decoded");
        assert_eq!(assignments, again);
    }
}

/// Replaces the short form of IDs in a line.
pub fn expand_ids(line: &str) -> String {
    let mut out = String::with_capacity(line.len());
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match chars.peek() {
            Some(digit) if c == '@' && digit.is_ascii_hexdigit() => {
                out.extend(std::iter::repeat_n(*digit, 64));
                chars.next();
            }
            _ => out.push(c),
        }
    }
    out
}
