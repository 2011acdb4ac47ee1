//! Forwarding of the container's output and input.

use std::os::fd::AsRawFd;

use super::Shim;
use crate::attach::{Attached, InputProgress};
use crate::status::Phase;
use crate::{log, sys};

/// Size of one read of the container's output; a pipe holds 64 KiB.
const OUTPUT_BUFFER: usize = 16 << 10;
/// Reads of one stream before others get their turn.
const OUTPUT_READS: usize = 8;
/// Maximum capacity of a pipe (the default of fs.pipe-max-size).
const MAX_PIPE: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// Reading stops when an attached client is behind.
    OfClients,
    Full,
}

impl Shim {
    /// Copies the available output, at most a pipe's capacity, so that clients are not starved.
    pub(super) fn copy_output(&mut self, pace: Pace) {
        let mut buffer = [0u8; OUTPUT_BUFFER];
        for (stream, slot) in [(1u8, &mut self.stdio.stdout), (2, &mut self.stdio.stderr)] {
            for _ in 0..OUTPUT_READS {
                let Some(fd) = slot.as_ref() else { break };
                match sys::read_some(fd.as_raw_fd(), &mut buffer) {
                    Ok(Some(0)) | Err(_) => *slot = None,
                    Ok(Some(n)) => {
                        if let Some(lines) = &mut self.lines {
                            lines.write(stream, &buffer[..n]);
                        }
                        let header = log::header(sys::now_ns(), stream, &buffer[..n]);
                        if let Some(log) = &mut self.log {
                            log.output(header, &buffer[..n]);
                        }
                        for attached in &mut self.attached {
                            attached.offer(&header, &buffer[..n]);
                        }
                    }
                    Ok(None) => break,
                }
                // After the read, so that a busy stdout does not starve stderr.
                if pace == Pace::OfClients && self.attached.iter().any(Attached::behind) {
                    break;
                }
            }
        }
    }

    pub(super) fn drain_output(&mut self) {
        // All other processes of the pid namespace died with its first one, so the pipes only have
        // earlier output. The limit, the capacity of a pipe, is for writers outside of the
        // namespace.
        for _ in 0..MAX_PIPE / (OUTPUT_BUFFER * OUTPUT_READS) {
            self.copy_output(Pace::Full);
        }
        if let Some(lines) = &mut self.lines {
            lines.finish();
        }
    }

    /// Sends waiting output to the attached clients, and forwards their input to the first process.
    pub(super) fn serve_attached(&mut self, polled: &[libc::pollfd]) {
        let mut ended = false;
        for (attached, polled) in self.attached.iter_mut().zip(polled) {
            attached.ready(polled.revents);
            attached.catch_up();
            let Some(stdin) = &self.stdio.stdin else { continue };
            match attached.feed(stdin.as_raw_fd()) {
                InputProgress::Nothing => {}
                InputProgress::Ended => ended |= self.flags.once && !self.flags.terminal,
                InputProgress::Refused => ended = true,
            }
        }
        if ended {
            self.stdio.stdin = None;
            self.attached.iter_mut().for_each(Attached::refuse_input);
        }
        let over = self.status.phase == Phase::Exited;
        self.attached.retain(|attached| !attached.is_done(over));
    }
}
