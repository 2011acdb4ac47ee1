//! Tasks that the daemon cannot do without. It owns them all: when one is lost, it starts again and
//! adopts what runs, as after a crash. A task that is aborted is not lost.

use std::sync::LazyLock;

use futures::future::BoxFuture;
use tokio::sync::watch;

/// Name of the first task that was lost in this process.
static LOST: LazyLock<watch::Sender<Option<&'static str>>> = LazyLock::new(Default::default);

/// Wraps a task that must neither return nor panic.
pub fn endless(
    name: &'static str,
    task: impl Future<Output: 'static> + Send + 'static,
) -> BoxFuture<'static, ()> {
    report_end(name, finite(name, task))
}

fn report_end<T: 'static>(
    name: &'static str,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        task.await;
        report(name);
    })
}

/// Wraps a task that must not panic.
pub fn finite<T: 'static>(
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, T> {
    report_panic(name, Box::pin(task))
}

fn report_panic<T: 'static>(
    name: &'static str,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    struct Guard(&'static str);
    impl Drop for Guard {
        fn drop(&mut self) {
            if std::thread::panicking() {
                report(self.0);
            }
        }
    }
    Box::pin(async move {
        let _guard = Guard(name);
        task.await
    })
}

/// Reports that a task or thread is lost.
pub fn report(name: &'static str) {
    LOST.send_modify(|first| _ = first.get_or_insert(name));
}

/// Waits until a task is lost, and returns its name.
pub async fn lost() -> &'static str {
    LOST.subscribe().wait_for(Option::is_some).await.ok().and_then(|name| *name).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_task_that_fails_is_lost() {
        let aborted = tokio::spawn(endless("aborted", std::future::pending::<()>()));
        tokio::spawn(finite("done", async {})).await.unwrap();
        aborted.abort();
        aborted.await.unwrap_err();
        tokio::spawn(finite("panics", async { panic!("on purpose") })).await.unwrap_err();
        assert_eq!(LOST.send_replace(None), Some("panics"));
        endless("returns", async {}).await;
        assert_eq!(lost().await, "returns");
    }
}
