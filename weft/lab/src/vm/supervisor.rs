//! The process on the host that stands for a VM. It runs qemu, starts it again when the VM reboots,
//! and passes connections to the agent. SIGTERM shuts the VM down. The process ends with the VM.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    process::{Child, Command},
    signal::unix::{Signal, SignalKind, signal},
};

use super::{
    Image, cloud, exec, link,
    qemu::{self, Accelerator, Machine},
};

/// The time for a boot with KVM. Inside of other VMs, KVM may open and then hang.
const KVM_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a cloud image, which starts many more services.
const CLOUD_KVM_TIMEOUT: Duration = Duration::from_secs(180);
/// The time for an emulated boot of the lab's own images.
const EMULATOR_TIMEOUT: Duration = Duration::from_secs(600);
/// A cloud image may reboot before it runs cloud-init, for example after it has labelled its files.
const CLOUD_REBOOTS: u32 = 2;
/// This file in the VM's directory says that KVM has failed.
const NO_KVM: &str = "no-kvm";

struct Supervisor {
    /// Connections wait in the backlog of these two while the VM boots.
    commands: UnixListener,
    api: UnixListener,
    terminate: Signal,
    /// The agent has answered in this boot.
    booted: bool,
    stopping: bool,
}

/// Runs the VM in the current directory, and offers its daemon's API at `socket`.
pub(super) async fn run(machine: &Machine, socket: &Path) -> io::Result<()> {
    let terminate = signal(SignalKind::terminate())?;
    let (commands, api) = (listen(exec::SOCKET.as_ref())?, listen(socket)?);
    let mut supervisor = Supervisor { commands, api, terminate, booted: false, stopping: false };
    let mut early_reboots = if machine.image.recipe().is_some() { 0 } else { CLOUD_REBOOTS };
    loop {
        // After a reboot, qemu opens the image again.
        if let Image::Cloud(image) = &machine.image
            && !cloud::is_unchanged(Path::new("."), &image.file)
        {
            return Err(io::Error::other("the VM stays off, because its image has changed"));
        }
        let accelerator = match machine.may_use_kvm() && !Path::new(NO_KVM).exists() {
            true => Accelerator::Kvm,
            false => Accelerator::Emulator,
        };
        let rebooted = supervisor.boot(machine, accelerator).await?;
        if supervisor.stopping || (supervisor.booted && !rebooted) {
            return Ok(());
        }
        if !supervisor.booted && rebooted && early_reboots > 0 {
            eprintln!("the VM has rebooted before it was set up");
            early_reboots -= 1;
        } else if !supervisor.booted {
            if accelerator == Accelerator::Emulator {
                return Err(io::Error::other("the VM has not finished its boot"));
            }
            eprintln!("the VM does not boot with KVM, so it is emulated");
            fs::write(NO_KVM, "")?;
        }
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    let _ = fs::remove_file(path);
    UnixListener::bind(path)
}

impl Supervisor {
    /// Runs qemu once, and returns whether the VM has asked for a reboot.
    async fn boot(&mut self, machine: &Machine, accelerator: Accelerator) -> io::Result<bool> {
        self.booted = false;
        let port = listen(qemu::PORT.as_ref())?;
        let mut qemu = Command::from(machine.command(accelerator));
        let mut qemu = qemu.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut events = Events::of(&mut qemu).await?;
        let timeout = match accelerator {
            Accelerator::Kvm if machine.image.recipe().is_some() => KVM_TIMEOUT,
            Accelerator::Kvm => CLOUD_KVM_TIMEOUT,
            Accelerator::Emulator if machine.image.recipe().is_some() => EMULATOR_TIMEOUT,
            Accelerator::Emulator => exec::BOOT_TIMEOUT,
        };
        let agent = tokio::select! {
            agent = tokio::time::timeout(timeout, greet(&port)) => {
                if agent.is_err() {
                    eprintln!("the lab's agent has not started within {} seconds", timeout.as_secs());
                }
                agent.ok().and_then(Result::ok)
            }
            () = events.until_exit() => None,
            _ = self.terminate.recv() => {
                self.stopping = true;
                None
            }
        };
        if let Some(agent) = agent {
            self.booted = true;
            self.serve_agents(agent, &mut events).await?;
        }
        qemu.kill().await?;
        Ok(events.rebooted)
    }

    /// Serves the agent and those that the VM starts after it, until the VM ends.
    async fn serve_agents(&mut self, mut port: UnixStream, events: &mut Events) -> io::Result<()> {
        loop {
            tokio::select! {
                biased;
                () = events.until_agent_ends() => {}
                served = self.serve(&mut port) => served.map_err(io::Error::other)?,
            }
            tokio::select! {
                Ok(()) = link::skip_past(&mut port, link::HELLO) => {
                    eprintln!("the lab's agent has started again");
                }
                () = events.until_exit() => return Ok(()),
                // Without its agent, a VM that is not shutting down can only lose its power.
                _ = self.terminate.recv() => {
                    self.stopping = true;
                    return Ok(());
                }
            }
        }
    }

    /// Passes connections to the agent, until qemu closes the port.
    async fn serve(&mut self, agent: &mut UnixStream) -> Result<(), h2::Error> {
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(link::STREAM_WINDOW);
        builder.initial_connection_window_size(link::WINDOW);
        let (requests, connection) = builder.handshake(agent).await?;
        tokio::pin!(connection);
        loop {
            let (path, socket) = tokio::select! {
                _ = &mut connection => return Ok(()),
                Ok((socket, _)) = self.commands.accept() => (link::EXEC, Some(socket)),
                Ok((socket, _)) = self.api.accept() => (link::API, Some(socket)),
                _ = self.terminate.recv() => (link::POWER_OFF, None),
            };
            self.stopping |= socket.is_none();
            tokio::spawn(open(requests.clone(), path, socket));
        }
    }
}

async fn greet(port: &UnixListener) -> io::Result<UnixStream> {
    let (mut agent, _) = port.accept().await?;
    link::skip_past(&mut agent, &link::HELLO[link::HELLO.len() - 1..]).await?;
    Ok(agent)
}

/// Opens a stream, and joins it with `socket`. On an error, the client sees the socket close.
async fn open(requests: SendRequest<Bytes>, path: &str, socket: Option<UnixStream>) -> Option<()> {
    let request = Request::post(format!("http://vm{path}")).body(()).ok()?;
    let (response, send) = requests.ready().await.ok()?.send_request(request, false).ok()?;
    let recv = response.await.ok()?.into_body();
    link::join(socket?, send, recv).await;
    Some(())
}

/// The events that qemu writes to its standard output in its machine protocol, QMP.
struct Events {
    lines: tokio::io::Lines<BufReader<tokio::process::ChildStdout>>,
    rebooted: bool,
}

impl Events {
    async fn of(qemu: &mut Child) -> io::Result<Events> {
        let (Some(input), Some(output)) = (&mut qemu.stdin, qemu.stdout.take()) else {
            return Err(io::Error::other("qemu has no pipes"));
        };
        // A qemu that has failed already has said why.
        let _ = input.write_all(b"{\"execute\": \"qmp_capabilities\"}\n").await;
        Ok(Events { lines: BufReader::new(output).lines(), rebooted: false })
    }

    async fn next(&mut self) -> Option<serde_json::Value> {
        let line = self.lines.next_line().await.ok()??;
        let event: serde_json::Value = serde_json::from_str(&line).unwrap_or_default();
        self.rebooted |= event["event"] == "SHUTDOWN" && event["data"]["reason"] == "guest-reset";
        Some(event)
    }

    async fn until_agent_ends(&mut self) {
        while let Some(event) = self.next().await
            && !(event["event"] == "VSERPORT_CHANGE" && event["data"]["open"] == false)
        {}
    }

    async fn until_exit(&mut self) {
        while self.next().await.is_some() {}
    }
}
