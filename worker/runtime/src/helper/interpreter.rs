//! Reasons why the kernel cannot run a file that exists.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use nix::errno::Errno;

/// Length of the first line of a script that the kernel reads.
const LINE_MAX: u64 = 256;
const ELF: &[u8] = b"\x7fELF";

/// Explains an error of execve(2), whose own text blames the wrong file or nothing.
pub(super) fn explain(file: &Path, errno: Errno) -> Option<String> {
    if errno == Errno::E2BIG {
        return Some("the kernel takes at most 128 KiB for one argument or variable".to_owned());
    }
    if !matches!(errno, Errno::ENOENT | Errno::ENOEXEC) {
        return None;
    }
    let mut start = Vec::new();
    File::open(file).ok()?.take(LINE_MAX).read_to_end(&mut start).ok()?;
    let line = start.split(|byte| *byte == b'\n').next()?;
    Some(match (errno, line.strip_prefix(b"#!")) {
        (Errno::ENOENT, Some(command)) => {
            let command = String::from_utf8_lossy(command);
            match command.split([' ', '\t']).find(|word| !word.is_empty())? {
                name if name.ends_with('\r') => {
                    "the script has Windows line ends; convert it with dos2unix".to_owned()
                }
                name => format!("the script's interpreter {name:?} is missing or cannot run"),
            }
        }
        (Errno::ENOENT, None) if start.starts_with(ELF) => {
            "the program's dynamic loader is missing; it was built for another C library".to_owned()
        }
        (Errno::ENOEXEC, None) if start.starts_with(ELF) => {
            "the program was built for another processor, or is damaged".to_owned()
        }
        (Errno::ENOEXEC, None) => "a script must begin with a line such as #!/bin/sh".to_owned(),
        _ => return None,
    })
}
