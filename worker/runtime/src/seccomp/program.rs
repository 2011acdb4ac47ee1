//! BPF programs that decide by number ranges (seccomp(2), "struct seccomp_data").

use libc::{
    BPF_ABS, BPF_JA, BPF_JEQ, BPF_JGE, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, BPF_W,
    sock_filter,
};

pub(crate) type Program = Vec<sock_filter>;

/// Offsets in `struct seccomp_data`; the first argument's lower half on little-endian machines.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const FIRST_ARGUMENT: u32 = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Allow,
    Errno(i32),
    /// Allow if the first argument is in one of these sorted ranges; otherwise fail with EPERM.
    FirstIn(&'static [(u32, u32)]),
    /// Allow if the first argument has none of these bits; otherwise fail with EPERM.
    FirstWithout(u32),
    /// The result of the first rule whose conditions all hold, or else the given result.
    Rules(Vec<(Vec<Condition>, u32)>, u32),
}

/// A comparison of some bits of an argument with a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Condition {
    pub index: u32,
    pub mask: u64,
    pub value: u64,
    /// Whether it holds if the argument is less, equal, and greater.
    pub holds: [bool; 3],
}

/// Actions for all numbers: each applies from its number up to the next one. The first number is 0.
pub(super) type Table = Vec<(u32, Action)>;

/// Builds the program for some architectures, identified by their numbers in linux/audit.h.
/// Processes of other architectures are killed.
pub(super) fn filter(tables: impl IntoIterator<Item = (u32, Table)>) -> Program {
    let mut program = vec![load(ARCHITECTURE)];
    for (architecture, table) in tables {
        let body = [vec![load(NUMBER)], choose(&table)].concat();
        program.extend([jump(BPF_JEQ, architecture, 1, 0), skip(&body)]);
        program.extend(body);
    }
    program.push(answer(libc::SECCOMP_RET_KILL_PROCESS));
    program
}

/// Searches the loaded number in a table by bisection. Always returns from the filter.
fn choose(table: &[(u32, Action)]) -> Program {
    let (low, high) = table.split_at(table.len() / 2);
    match (low, high) {
        (_, []) => vec![answer(errno(libc::EPERM))],
        ([], [(_, action), ..]) => act(action),
        (_, [(middle, _), ..]) => {
            let low = choose(low);
            let mut program = vec![jump(BPF_JGE, *middle, 0, 1), skip(&low)];
            program.extend(low);
            program.extend(choose(high));
            program
        }
    }
}

/// Puts a condition in front of a program, which is skipped unless the condition holds.
fn guard(body: Program, condition: &Condition) -> Program {
    let Condition { index, mask, value, holds } = *condition;
    let at = FIRST_ARGUMENT + 8 * index;
    let and = |bits| statement(libc::BPF_ALU | libc::BPF_AND | BPF_K, bits);
    // Each outcome leads to the last instruction, or past it.
    let [less, equal, greater] = holds.map(u8::from);
    let (high, low) = ((value >> 32) as u32, value as u32);
    let test = vec![
        load(at + 4),
        and((mask >> 32) as u32),
        jump(libc::BPF_JGT, high, 5 + greater, 0),
        jump(BPF_JEQ, high, 0, 4 + less),
        load(at),
        and(mask as u32),
        jump(libc::BPF_JGT, low, 1 + greater, 0),
        jump(BPF_JEQ, low, equal, less),
        skip(&body),
    ];
    [test, body].concat()
}

fn act(action: &Action) -> Program {
    match *action {
        Action::Rules(ref rules, otherwise) => {
            let rules = rules
                .iter()
                .flat_map(|(all, result)| all.iter().fold(vec![answer(*result)], guard));
            rules.chain([answer(otherwise)]).collect()
        }
        Action::Allow => vec![answer(libc::SECCOMP_RET_ALLOW)],
        Action::Errno(number) => vec![answer(errno(number))],
        Action::FirstWithout(bits) => vec![
            load(FIRST_ARGUMENT),
            jump(BPF_JSET, bits, 0, 1),
            answer(errno(libc::EPERM)),
            answer(libc::SECCOMP_RET_ALLOW),
        ],
        Action::FirstIn(ranges) => {
            let mut program = vec![load(FIRST_ARGUMENT)];
            for (first, last) in ranges {
                program.push(jump(BPF_JGE, *first, 0, 2));
                program.push(jump(libc::BPF_JGT, *last, 1, 0));
                program.push(answer(libc::SECCOMP_RET_ALLOW));
            }
            program.push(answer(errno(libc::EPERM)));
            program
        }
    }
}

fn errno(number: i32) -> u32 {
    libc::SECCOMP_RET_ERRNO | number.unsigned_abs()
}

fn load(offset: u32) -> sock_filter {
    statement(BPF_LD | BPF_W | BPF_ABS, offset)
}

fn answer(value: u32) -> sock_filter {
    statement(BPF_RET | BPF_K, value)
}

/// Jumps over a program, which may be longer than the reach of a conditional jump.
fn skip(program: &[sock_filter]) -> sock_filter {
    statement(BPF_JMP | BPF_JA, program.len() as u32)
}

fn statement(code: u32, value: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k: value }
}

fn jump(condition: u32, value: u32, if_true: u8, if_false: u8) -> sock_filter {
    let code = (BPF_JMP | condition | BPF_K) as u16;
    sock_filter { code, jt: if_true, jf: if_false, k: value }
}
