//! A command of `weft lab exec`, inside the VM.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{ffi::OsStrExt, net::UnixStream, process::ExitStatusExt},
    },
    process::{Command, Stdio},
    thread::{self, JoinHandle},
};

use nix::{
    errno::Errno,
    fcntl::OFlag,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    pty::{posix_openpt, ptsname_r, unlockpt},
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use super::{
    frame::{Frame, Size, Terminal},
    link::CHUNK,
};

/// The lab's program comes last, so that an installed package takes its place.
pub(super) const PATH: &str =
    "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/.lab/bin";
/// Reads after the end of a command: enough to empty a pipe or a terminal, and a limit for the
/// processes that the command has left running.
const LAST_READS: usize = 64;

type Output = (File, fn(Vec<u8>) -> Frame);

/// The agent's ends of a command's standard streams.
struct Ends {
    input: File,
    outputs: Vec<Output>,
    /// The path of the command's terminal.
    terminal: Option<String>,
}

pub(super) fn run(client: &UnixStream) -> io::Result<()> {
    let Frame::Start { command: words, terminal } = Frame::read(client)? else { return Ok(()) };
    // The shell finds the program, and reports a missing one with the usual exit code.
    let mut command = Command::new("setsid");
    command.args(terminal.as_ref().map(|_| "-c"));
    command.args(["/bin/sh", "-c", "exec \"$@\"", "sh"]);
    command.args(words.iter().map(|word| OsStr::from_bytes(word)));
    command.env_clear().envs([("PATH", PATH), ("HOME", "/root")]).current_dir("/root");
    let Ends { input, outputs, terminal } = match terminal {
        Some(terminal) => with_terminal(&mut command, &terminal)?,
        None => with_pipes(&mut command)?,
    };
    let mut child = command.spawn()?;
    // The command's ends of the pipes are closed with it.
    drop(command);
    Frame::Started.write(client)?;

    let group = Pid::from_raw(child.id() as i32);
    let (ended, running) = io::pipe()?;
    let waiting: JoinHandle<_> = thread::spawn(move || {
        let _running = running;
        child.wait()
    });
    let (from, has_ended) = (client.try_clone()?, ended.try_clone()?);
    thread::spawn(move || {
        feed(&from, input, terminal.as_deref());
        if readable(&[&has_ended], PollTimeout::ZERO).is_ok_and(|ready| !ready[0]) {
            let _ = killpg(group, Signal::SIGHUP);
        }
    });
    forward(outputs, &ended, client)?;
    let status = waiting.join().map_err(|_| io::Error::other("cannot wait for the command"))??;
    let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
    Frame::Exit(code as u8).write(client)?;
    client.shutdown(std::net::Shutdown::Both)
}

fn with_pipes(command: &mut Command) -> io::Result<Ends> {
    let ((stdin, input), (output, stdout), (errors, stderr)) =
        (io::pipe()?, io::pipe()?, io::pipe()?);
    command.stdin(stdin).stdout(stdout).stderr(stderr);
    let outputs: Vec<Output> = vec![(file(output), Frame::Output), (file(errors), Frame::Errors)];
    Ok(Ends { input: file(input), outputs, terminal: None })
}

fn with_terminal(command: &mut Command, terminal: &Terminal) -> io::Result<Ends> {
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let master = posix_openpt(flags)?;
    unlockpt(&master)?;
    let path = ptsname_r(&master)?;
    let slave = nix::fcntl::open(path.as_str(), flags, nix::sys::stat::Mode::empty())?;
    resize(&path, terminal.size);
    command.stdin(slave.try_clone()?).stdout(slave.try_clone()?).stderr(slave);
    command.env("TERM", &terminal.kind);
    let master = file(master.as_fd().try_clone_to_owned()?);
    let outputs: Vec<Output> = vec![(master.try_clone()?, Frame::Output)];
    Ok(Ends { input: master, outputs, terminal: Some(path) })
}

fn file(descriptor: impl Into<OwnedFd>) -> File {
    File::from(descriptor.into())
}

fn resize(terminal: &str, Size { rows, columns }: Size) {
    let mut stty = Command::new("stty");
    stty.env("PATH", PATH);
    stty.args(["-F", terminal, "rows", &rows.to_string(), "cols", &columns.to_string()]);
    let _ = stty.stderr(Stdio::null()).status();
}

/// Passes input to the command until the client is gone.
fn feed(client: &UnixStream, input: File, terminal: Option<&str>) {
    let mut input = Some(input);
    while let Ok(frame) = Frame::read(client) {
        match (frame, &mut input, terminal) {
            // A command need not read its input.
            (Frame::Input(data), Some(input), _) => drop(input.write_all(&data)),
            (Frame::InputEnds, input, _) => *input = None,
            (Frame::Resize(size), _, Some(terminal)) => resize(terminal, size),
            _ => {}
        }
    }
}

/// Sends output until the command has ended. Processes that it left may keep the pipes open.
fn forward(mut outputs: Vec<Output>, ended: &dyn AsFd, client: &UnixStream) -> io::Result<()> {
    let (mut buffer, mut reads_left) = (vec![0; CHUNK], LAST_READS);
    while reads_left > 0 {
        let mut all = vec![ended];
        all.extend(outputs.iter().map(|(file, _)| file as &dyn AsFd));
        let ready = readable(&all, PollTimeout::NONE)?;
        // `poll` looks at the end first, so no output before the end is missed.
        if ready[0] {
            reads_left = if ready[1..].contains(&true) { reads_left - 1 } else { 0 };
        }
        for index in (0..outputs.len()).rev().filter(|index| ready[index + 1]) {
            let (file, frame) = &mut outputs[index];
            match file.read(&mut buffer) {
                Ok(length @ 1..) => frame(buffer[..length].to_vec()).write(client)?,
                // A terminal ends with an error.
                _ => drop(outputs.remove(index)),
            }
        }
    }
    Ok(())
}

fn readable(files: &[&dyn AsFd], timeout: PollTimeout) -> io::Result<Vec<bool>> {
    let mut polled: Vec<_> =
        files.iter().map(|file| PollFd::new(file.as_fd(), PollFlags::POLLIN)).collect();
    while let Err(error) = poll(&mut polled, timeout) {
        if error != Errno::EINTR {
            return Err(error.into());
        }
    }
    Ok(polled.iter().map(|file| file.any().unwrap_or(true)).collect())
}
