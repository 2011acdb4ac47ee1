//! The queue through which lanes hand the first messages of handshakes to the verifier.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

use super::order::Initiation;

/// Most queued initiations of one origin; further ones are dropped, and their senders repeat them.
const WAITING: usize = 1_024;

/// Origin of an initiation. A flood from elsewhere does not affect nodes that use their configured
/// address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Configured address of a node.
    Node,
    Elsewhere,
}

/// Queue of initiations; those from nodes' addresses come first.
#[derive(Debug, Default)]
pub struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    nodes: VecDeque<Initiation>,
    elsewhere: VecDeque<Initiation>,
    closed: bool,
}

impl Queue {
    /// Appends an initiation; returns false if the queue is full.
    pub fn enqueue(&self, initiation: Initiation, origin: Origin) -> bool {
        let mut waiting = self.waiting.lock();
        let queue = match origin {
            Origin::Node => &mut waiting.nodes,
            Origin::Elsewhere => &mut waiting.elsewhere,
        };
        if queue.len() >= WAITING {
            return false;
        }
        queue.push_back(initiation);
        self.changed.notify_one();
        true
    }

    /// Stops the verifier.
    pub fn close(&self) {
        self.waiting.lock().closed = true;
        self.changed.notify_all();
    }

    pub fn try_next(&self) -> Option<(Initiation, Origin)> {
        self.waiting.lock().pop()
    }

    /// Waits for the next initiation; `None` if the queue was closed.
    pub fn next(&self) -> Option<(Initiation, Origin)> {
        let mut waiting = self.waiting.lock();
        loop {
            if waiting.closed {
                return None;
            }
            if let Some(first) = waiting.pop() {
                return Some(first);
            }
            self.changed.wait(&mut waiting);
        }
    }
}

impl Waiting {
    fn pop(&mut self) -> Option<(Initiation, Origin)> {
        let node = self.nodes.pop_front().map(|initiation| (initiation, Origin::Node));
        node.or_else(|| Some((self.elsewhere.pop_front()?, Origin::Elsewhere)))
    }
}
