//! The helper processes of `weft_lab` for the labs of tests. Every command in a lab passes through
//! this program, which starts faster than a debug build of `weft`.
#![forbid(unsafe_code)]

use std::{path::Path, process::ExitCode};

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(2).collect();
    let code = weft_lab::helper::main(&arguments);
    if let [verb, dir] = &arguments[..]
        && verb == weft_lab::helper::GUARD
    {
        weft_tests::teardown::end_strays(Path::new(dir));
    }
    code
}
