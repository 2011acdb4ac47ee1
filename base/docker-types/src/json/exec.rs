//! Commands in a running container.

use crate::objects;

objects! {
    pub struct Create: Read {
        "Env" env: Vec<String>,
        "Cmd" cmd: Vec<String>,
        "Tty" tty: bool,
        "AttachStdin" stdin: bool,
        "WorkingDir" working_dir: String,
        "User" user: String,
        /// Rows and columns.
        "ConsoleSize" console_size: [u32; 2],
        "AttachStdout" stdout: bool,
        "AttachStderr" stderr: bool,
        "DetachKeys" detach_keys: String,
        /// The path names the container.
        "Container" container: () [ignored],
        /// The request to start decides this.
        "Detach" detach: () [ignored],
    }

    /// Some clients repeat the body of the creation, or send their own options.
    pub struct Start: Read {
        "Detach" detach: bool,
        "Tty" tty: bool,
        "ConsoleSize" console_size: [u32; 2],
        "AttachStdin" attach_stdin: () [ignored],
        "AttachStdout" attach_stdout: () [ignored],
        "AttachStderr" attach_stderr: () [ignored],
        "Cmd" cmd: () [ignored],
        "Env" env: () [ignored],
        "User" user: () [ignored],
        "WorkingDir" working_dir: () [ignored],
        "hijack" hijack: () [ignored],
        "stdin" stdin: () [ignored],
        "stream" stream: () [ignored],
        "stdout" stdout: () [ignored],
        "stderr" stderr: () [ignored],
    }

    pub struct Details {
        "ID" id: String,
        "ContainerID" container: String,
        "Running" running: bool,
        "ExitCode" exit_code: Option<i32>,
        "OpenStdin" stdin: bool,
        "OpenStdout" stdout: bool,
        "OpenStderr" stderr: bool,
        "ProcessConfig" process: Process,
    }

    pub struct Process {
        "entrypoint" entrypoint: String,
        "arguments" arguments: Vec<String>,
        "tty" tty: bool,
        "user" user: String,
    }
}
