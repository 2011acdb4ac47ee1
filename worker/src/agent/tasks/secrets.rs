//! Contents of a task's secrets and configs, which arrive with the assignments.

use tokio::sync::watch;
use weft_model::{
    Assignments, Task,
    assignments::{Item, Key},
    secret::SecretData,
};

use crate::cluster::Assigned;

/// Waits for the contents. Returns `None` if the task is no longer requested.
///
/// # Errors
/// The managers' reason why a content is missing.
pub(super) async fn wait_for(
    task: &Task,
    mut assigned: watch::Receiver<Assigned>,
) -> Result<Option<Vec<SecretData>>, String> {
    loop {
        let assignments = assigned.borrow_and_update().1.clone();
        let found = find(task, &assignments)?;
        let own = assignments.items.get(&Key::Task(task.id));
        if found.is_some() || !matches!(own, Some(Item::Task(task)) if task.is_starting()) {
            return Ok(found);
        }
        if assigned.changed().await.is_err() {
            // The daemon shuts down. Its next run starts the task again.
            std::future::pending::<()>().await;
        }
    }
}

fn find(task: &Task, assignments: &Assignments) -> Result<Option<Vec<SecretData>>, String> {
    let mut contents = Vec::new();
    for (index, version) in task.container.secret_versions().enumerate() {
        let keys = [Key::TaskSecret(task.id, index), Key::Secret(version)];
        let item = keys.iter().find_map(|key| assignments.items.get(key));
        let Some(Item::Secret(content)) = item else { return Ok(None) };
        contents.push(content.clone()?);
    }
    Ok(Some(contents))
}
