//! Starts tasks of tokio in a box. tokio compiles its task machinery up to four times for each type
//! of future or closure. With the box, tasks that have the same output share that code.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}

/// Like [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
}
