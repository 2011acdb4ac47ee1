//! Step 3. 0.1.0 gave the unfinished files of the Raft store another suffix. After a crash, such a file
//! would pass for the newest snapshot.

use super::{Change, Error, Host, entries};

pub(super) fn plan(host: &Host<'_>) -> Result<Vec<Change>, Error> {
    let raft = host.state_dir.join("raft");
    let all = [entries(&raft)?, entries(&raft.join("snapshots"))?].concat();
    let unfinished = all.into_iter().filter(|path| path.extension().is_some_and(|it| it == "tmp"));
    Ok(unfinished.map(|path| Change::Remove { path }).collect())
}
