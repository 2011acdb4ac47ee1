//! The `exec` commands that clients have created, kept between their requests.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use weft_client::request_id;
use weft_docker_types::detach_keys::Keys;
use weft_proto::v1::{ExecRequest, exec_request::Start};

use crate::{
    error::{Error, Result},
    reply::Output,
};

/// Time for which a command that does not run is remembered.
const KEEP: Duration = Duration::from_secs(300);
const MAX_EXECS: usize = 4096;

#[derive(Clone)]
pub struct Exec {
    pub start: Start,
    pub output: Output,
    pub detach_keys: Keys,
    pub state: State,
    pub changed: Instant,
}

#[derive(Clone)]
pub enum State {
    Created,
    Running(mpsc::Sender<ExecRequest>),
    /// The exit code of a detached command is not known.
    Ended(Option<i32>),
}

/// The commands of a socket, by ID.
#[derive(Default)]
pub struct Execs(Mutex<HashMap<String, Exec>>);

impl Execs {
    pub fn lock(&self) -> MutexGuard<'_, HashMap<String, Exec>> {
        self.0.lock()
    }

    pub fn insert(&self, exec: Exec) -> Result<String> {
        let mut all = self.lock();
        let is_idle = |exec: &Exec| !matches!(exec.state, State::Running(_));
        all.retain(|_, exec| !is_idle(exec) || exec.changed.elapsed() < KEEP);
        if all.len() >= MAX_EXECS {
            let idle = all.iter().filter(|(_, exec)| is_idle(exec));
            let oldest = idle.min_by_key(|(_, exec)| exec.changed).map(|(id, _)| id.clone());
            let message = format!("{MAX_EXECS} exec commands are running already");
            all.remove(&oldest.ok_or(Error::new(StatusCode::TOO_MANY_REQUESTS, message))?);
        }
        let id = request_id() + &request_id();
        all.insert(id.clone(), exec);
        Ok(id)
    }

    pub fn with<T>(&self, id: &str, change: impl FnOnce(&mut Exec) -> Result<T>) -> Result<T> {
        change(self.lock().get_mut(id).ok_or_else(|| Error::no_such("exec instance", id))?)
    }
}
