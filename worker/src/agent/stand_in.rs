//! `weft stand-in`: the process that answers for a daemon that was stopped on purpose.
//!
//! The stand-in tells the managers every second that the host is up, and which containers have
//! ended. A host that fails is therefore noticed as fast as with a daemon. It changes nothing on
//! the host, and exits when the managers no longer need it.

mod watch;

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::timeout,
};
use tonic::{Status, transport::Channel};
use weft_identity::LiveIdentity;
use weft_model::{TaskId, command::TaskReport, spec::Field};
use weft_proto::{
    convert::{session::Reports, value},
    v1::{StoppedRequest, dispatcher_service_client::DispatcherServiceClient},
};

pub use self::watch::main;
use crate::helper::{Kind, Supervisor};

/// First argument of the process.
pub const VERB: &str = Kind::StandIn.verb();
/// Socket in the run directory. A client writes an [`Ending`], and reads until the process exits.
pub const SOCKET: &str = Kind::StandIn.socket();
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Time for which a withdrawal is tried, which includes the election of a leader.
const WITHDRAW_WITHIN: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    /// Another one takes over.
    Replaced = 1,
    /// The containers are about to stop, and must lose their traffic first.
    Withdraw = 2,
}

/// Input of the process. It arrives through a pipe, because the key of a manager with autolock is
/// not readable on disk.
#[derive(Serialize, Deserialize)]
pub(crate) struct Orders {
    pub(crate) state_dir: PathBuf,
    /// Certificate chain, private key and roots in PEM.
    pub(crate) identity: [String; 3],
    /// Boot ID of the stopped daemon.
    pub(crate) boot: String,
    pub(crate) managers: Vec<SocketAddr>,
    pub(crate) private_paths: weft_identity::PrivatePaths,
    /// See [`LiveIdentity::extra_port`].
    #[serde(default)]
    pub(crate) extra_port: Option<u16>,
    #[serde(default)]
    pub(crate) proxy: Option<weft_identity::Proxy>,
    pub(crate) tasks: Vec<TaskId>,
}

/// Reports the stop of a daemon to one manager.
pub(crate) struct Reporter {
    client: DispatcherServiceClient<Channel>,
    boot: String,
}

impl Reporter {
    /// Connects on first use.
    pub(crate) fn new(identity: &LiveIdentity, manager: SocketAddr, boot: &str) -> Option<Self> {
        let channel = weft_identity::channel(identity, &manager.to_string().parse().ok()?);
        Some(Self { client: DispatcherServiceClient::new(channel), boot: boot.to_owned() })
    }

    /// Returns how long the node's tasks are still kept, or `None` if no more reports are needed.
    pub(crate) async fn report(
        &mut self,
        ended: Vec<TaskReport>,
        withdraw: bool,
    ) -> Result<Option<Duration>, Status> {
        let reports = Reports { number: 1, reports: ended }.to_wire();
        let request = StoppedRequest { boot_id: self.boot.clone(), reports, withdraw };
        let answer = timeout(ANSWER_WITHIN, self.client.stopped(request)).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("the manager does not respond"));
        Ok(value::span(Field::Remaining, answer??.get_ref().remaining.as_ref()).ok().flatten())
    }
}

/// Starts the process in place of an earlier one.
pub(crate) async fn start(run_dir: &Path, orders: &Orders) -> io::Result<()> {
    end(run_dir, Ending::Replaced).await;
    let started = Supervisor::new(Kind::StandIn, run_dir).start(&[run_dir.into()]).await;
    let mut input = started.map_err(io::Error::other)?.ok_or(io::ErrorKind::BrokenPipe)?;
    input.write_all(&rmp_serde::to_vec_named(orders).map_err(io::Error::other)?).await
}

/// Ends the process if it runs, and waits for its exit.
pub(crate) async fn end(run_dir: &Path, ending: Ending) {
    let ended = async {
        let mut connection = UnixStream::connect(run_dir.join(SOCKET)).await?;
        connection.write_u8(ending as u8).await?;
        connection.read(&mut [0]).await
    };
    if timeout(WITHDRAW_WITHIN + ANSWER_WITHIN, ended).await.is_err() {
        Supervisor::new(Kind::StandIn, run_dir).kill().await;
    }
}
