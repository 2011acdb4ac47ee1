//! The eBPF program of the fast path, and the keys of its map. It is assembled here, so that the
//! build needs no compiler for eBPF. In pseudocode:
//!
//! ```text
//! unless the frame is untagged TCP without SYN, IP options or fragmentation: pass it to the bridge
//! vni  = map[port, source MAC, source address]    or pass it to the bridge
//! next = map[vni, destination MAC]                or pass it to the bridge
//! send it from the port `next`, or straight into its sandbox, unless it has arrived there
//! ```

use std::net::IpAddr;
use std::os::fd::AsRawFd;

use super::bpf::{Instruction, KEY_BYTES, Map};
use crate::names::Mac;

/// Kind of the port that a program is attached to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Sandbox,
    /// Leads to the other nodes, so any source is accepted.
    Tunnel,
}

/// A key of the map: the index of a port or a VNI, a MAC, a tag and an IP address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(pub(super) [u8; KEY_BYTES]);

// Offsets in a key.
const MAC: i16 = 4;
const TAG: i16 = 10;
const ADDRESS: i16 = 12;

// Tags keep the kinds of keys apart.
const TUNNEL: u8 = 0;
const DESTINATION: u8 = 1;
const SOURCE_V4: u8 = 4;
const SOURCE_V6: u8 = 6;

impl Key {
    pub(super) fn tunnel(port: u32) -> Self {
        Self::new(port, Mac([0; 6]), TUNNEL, &[])
    }

    pub(super) fn source(port: u32, mac: Mac, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::new(port, mac, SOURCE_V4, &address.octets()),
            IpAddr::V6(address) => Self::new(port, mac, SOURCE_V6, &address.octets()),
        }
    }

    pub(super) fn destination(vni: u32, mac: Mac) -> Self {
        Self::new(vni, mac, DESTINATION, &[])
    }

    fn new(number: u32, mac: Mac, tag: u8, address: &[u8]) -> Self {
        let fields = [&number.to_ne_bytes()[..], &mac.0, &[tag, 0], address].concat();
        let mut key = [0; KEY_BYTES];
        key[..fields.len()].copy_from_slice(&fields);
        Self(key)
    }
}

/// Added to the index of a destination port that leads to a sandbox.
pub(super) const INTO_SANDBOX: u32 = 1 << 31;

/// The headers of TCP over one version of IP. Offsets count from the start of the frame.
struct Version {
    ether_type: u16,
    /// Offset, mask and required value of single bytes; the last is that of the SYN flag.
    checks: &'static [(i16, u8, u8)],
    /// Offset and length of the source address.
    source: (i16, i16),
    tag: u8,
}

const VERSIONS: [Version; 2] = [
    Version {
        ether_type: 0x0800,
        // No options, no "more fragments" flag, no fragment offset, TCP.
        checks: &[(14, 0xff, 0x45), (20, 0x3f, 0), (21, 0xff, 0), (23, 0xff, 6), (47, 0x02, 0)],
        source: (26, 4),
        tag: SOURCE_V4,
    },
    Version {
        ether_type: 0x86dd,
        // TCP as the first header.
        checks: &[(14, 0xf0, 0x60), (20, 0xff, 6), (67, 0x02, 0)],
        source: (22, 16),
        tag: SOURCE_V6,
    },
];

// Offsets of the key and of a copy of the headers on the stack.
const KEY: i16 = -(KEY_BYTES as i16);
const HEADERS: i16 = KEY - 72;

// Offsets in `struct __sk_buff`.
const MARK: i16 = 8;
const PROTOCOL: i16 = 16;
const VLAN_PRESENT: i16 = 20;
const IFINDEX: i16 = 40;

// Helper functions, and the result that leaves a frame to the bridge (linux/bpf.h).
const MAP_LOOKUP_ELEM: i32 = 1;
const REDIRECT: i32 = 23;
const SKB_LOAD_BYTES: i32 = 26;
const SKB_CHANGE_TYPE: i32 = 32;
const REDIRECT_PEER: i32 = 155;
const TCX_NEXT: i32 = -1;

// Registers. 1 to 5 take the arguments of a call, which overwrites them.
const RESULT: u8 = 0;
const FRAME: u8 = 6;
const VALUE: u8 = 7;
const NEXT_PORT: u8 = 8;
const STACK: u8 = 10;

// Operation codes (RFC 9669).
const LOAD_WORD: u8 = 0x61;
const LOAD_HALF: u8 = 0x69;
const LOAD_BYTE: u8 = 0x71;
const LOAD_WIDE_CONSTANT: u8 = 0x18;
const STORE_WORD: u8 = 0x63;
const STORE_HALF: u8 = 0x6b;
const STORE_BYTE_CONSTANT: u8 = 0x72;
const STORE_WIDE_CONSTANT: u8 = 0x7a;
const ADD_CONSTANT: u8 = 0x07;
const AND_CONSTANT: u8 = 0x57;
const MOVE_CONSTANT: u8 = 0xb7;
const MOVE: u8 = 0xbf;
const JUMP_IF_CONSTANT: u8 = 0x15;
const JUMP_UNLESS_CONSTANT: u8 = 0x55;
const JUMP_IF_EQUAL: u8 = 0x1d;
const JUMP_UNLESS_EQUAL: u8 = 0x5d;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
/// Source of a wide constant that is the descriptor of a map.
const MAP_DESCRIPTOR: u8 = 1;

/// Instructions of [`Assembler::redirect`].
const REDIRECT_LENGTH: i16 = 4;

pub(super) fn assemble(port: Port, map: &Map) -> Vec<Instruction> {
    let mut code = Assembler::default();
    code.emit(MOVE, FRAME, 1, 0, 0);
    for version in &VERSIONS {
        code.emit(LOAD_WORD, RESULT, FRAME, VLAN_PRESENT, 0);
        code.leave(JUMP_UNLESS_CONSTANT, RESULT, 0, 0);
        code.emit(LOAD_WORD, RESULT, FRAME, PROTOCOL, 0);
        code.leave(JUMP_UNLESS_CONSTANT, RESULT, 0, version.ether_type.to_be().into());
        code.check_headers(version);

        code.emit(LOAD_WORD, VALUE, FRAME, IFINDEX, 0);
        code.start_key(if port == Port::Sandbox { version.tag } else { TUNNEL });
        if port == Port::Sandbox {
            code.copy_to_key((6, 6), MAC);
            code.copy_to_key(version.source, ADDRESS);
        }
        code.look_up(map);

        code.start_key(DESTINATION);
        code.copy_to_key((0, 6), MAC);
        code.look_up(map);

        code.forward();
        code.end_block();
    }
    code.emit(MOVE_CONSTANT, RESULT, 0, 0, TCX_NEXT);
    code.emit(EXIT, 0, 0, 0, 0);
    code.instructions
}

#[derive(Default)]
struct Assembler {
    instructions: Vec<Instruction>,
    /// Positions of the jumps to the end of the current block.
    jumps: Vec<usize>,
}

impl Assembler {
    fn emit(&mut self, code: u8, to: u8, from: u8, offset: i16, constant: i32) {
        let registers =
            if cfg!(target_endian = "little") { from << 4 | to } else { to << 4 | from };
        self.instructions.push(Instruction { code, registers, offset, constant });
    }

    /// Emits a conditional jump to the end of the current block.
    fn leave(&mut self, code: u8, register: u8, other: u8, constant: i32) {
        self.jumps.push(self.instructions.len());
        self.emit(code, register, other, 0, constant);
    }

    fn end_block(&mut self) {
        let end = self.instructions.len();
        for jump in self.jumps.drain(..) {
            self.instructions[jump].offset = (end - jump - 1) as i16;
        }
    }

    /// Copies the headers to the stack, and checks them. A helper copies, because the headers of a
    /// frame from a network card may not be in one piece.
    fn check_headers(&mut self, version: &Version) {
        let length = version.checks.last().map_or(0, |(offset, ..)| offset + 1);
        self.emit(MOVE, 1, FRAME, 0, 0);
        self.emit(MOVE_CONSTANT, 2, 0, 0, 0);
        self.point_to_stack(3, HEADERS);
        self.emit(MOVE_CONSTANT, 4, 0, 0, length.into());
        self.emit(CALL, 0, 0, 0, SKB_LOAD_BYTES);
        self.leave(JUMP_UNLESS_CONSTANT, RESULT, 0, 0);
        for &(offset, mask, value) in version.checks {
            self.emit(LOAD_BYTE, RESULT, STACK, HEADERS + offset, 0);
            self.emit(AND_CONSTANT, RESULT, 0, 0, mask.into());
            self.leave(JUMP_UNLESS_CONSTANT, RESULT, 0, value.into());
        }
    }

    fn copy_to_key(&mut self, (offset, length): (i16, i16), to: i16) {
        for at in (0..length).step_by(2) {
            self.emit(LOAD_HALF, RESULT, STACK, HEADERS + offset + at, 0);
            self.emit(STORE_HALF, STACK, RESULT, KEY + to + at, 0);
        }
    }

    /// Sends the frame to the destination in `VALUE`, unless it has come from there.
    fn forward(&mut self) {
        self.emit(MOVE, NEXT_PORT, VALUE, 0, 0);
        self.emit(AND_CONSTANT, NEXT_PORT, 0, 0, (!INTO_SANDBOX).cast_signed());
        self.emit(LOAD_WORD, RESULT, FRAME, IFINDEX, 0);
        self.leave(JUMP_IF_EQUAL, RESULT, NEXT_PORT, 0);
        self.emit(JUMP_UNLESS_EQUAL, VALUE, NEXT_PORT, REDIRECT_LENGTH, 0);
        self.redirect(REDIRECT);
        // The veth would clear the host's mark, and recognize the frame as its own.
        self.emit(MOVE_CONSTANT, 2, 0, 0, 0);
        self.emit(STORE_WORD, FRAME, 2, MARK, 0);
        self.emit(MOVE, 1, FRAME, 0, 0);
        self.emit(MOVE_CONSTANT, 2, 0, 0, libc::PACKET_HOST.into());
        self.emit(CALL, 0, 0, 0, SKB_CHANGE_TYPE);
        self.redirect(REDIRECT_PEER);
    }

    fn redirect(&mut self, helper: i32) {
        self.emit(MOVE, 1, NEXT_PORT, 0, 0);
        self.emit(MOVE_CONSTANT, 2, 0, 0, 0);
        self.emit(CALL, 0, 0, 0, helper);
        self.emit(EXIT, 0, 0, 0, 0);
    }

    /// Clears the key, and sets its number to `VALUE`.
    fn start_key(&mut self, tag: u8) {
        (KEY..0).step_by(8).for_each(|at| self.emit(STORE_WIDE_CONSTANT, STACK, 0, at, 0));
        self.emit(STORE_WORD, STACK, VALUE, KEY, 0);
        self.emit(STORE_BYTE_CONSTANT, STACK, 0, KEY + TAG, tag.into());
    }

    /// Sets `VALUE` to the value of the key.
    fn look_up(&mut self, map: &Map) {
        self.emit(LOAD_WIDE_CONSTANT, 1, MAP_DESCRIPTOR, 0, map.0.as_raw_fd());
        self.emit(0, 0, 0, 0, 0);
        self.point_to_stack(2, KEY);
        self.emit(CALL, 0, 0, 0, MAP_LOOKUP_ELEM);
        self.leave(JUMP_IF_CONSTANT, RESULT, 0, 0);
        self.emit(LOAD_WORD, VALUE, RESULT, 0, 0);
    }

    fn point_to_stack(&mut self, register: u8, offset: i16) {
        self.emit(MOVE, register, STACK, 0, 0);
        self.emit(ADD_CONSTANT, register, 0, 0, offset.into());
    }
}
