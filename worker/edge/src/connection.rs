//! Serves HTTP on the connection of one client, and decides when it ends.

use std::{
    convert::Infallible,
    pin::pin,
    sync::{Arc, LazyLock},
    time::Duration,
};

use hyper::service::service_fn;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{headers::MAX_HEAD, proxy::Proxy};

/// Closing an idle connection of HTTP/1 fails a request that is on its way. So a process that ends
/// first waits this long for a request, which it answers with `Connection: close`.
const LAST_REQUEST: Duration = Duration::from_secs(5);

pub static HTTP: LazyLock<Builder<TokioExecutor>> = LazyLock::new(|| {
    let mut http = Builder::new(TokioExecutor::new());
    // `Activity` limits the time.
    http.http1().header_read_timeout(None).max_buf_size(MAX_HEAD).title_case_headers(true);
    http.http2()
        .max_concurrent_streams(128)
        .max_header_list_size(MAX_HEAD as u32)
        .max_send_buf_size(64 << 10)
        // One upload that its task does not read must not stop the others.
        .initial_stream_window_size(512 << 10)
        .initial_connection_window_size(1 << 20);
    http
});

pub async fn serve<S>(stream: S, http2: bool, proxy: Proxy)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let proxy = Arc::new(proxy);
    let service = service_fn(|request| {
        let proxy = Arc::clone(&proxy);
        async move { Ok::<_, Infallible>(proxy.answer(request).await) }
    });
    let mut connection = pin!(HTTP.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let limits = proxy.shared.limits;
    let ending = async {
        proxy.shared.ending.wait().await;
        if !http2 {
            tokio::time::sleep(LAST_REQUEST).await;
        }
    };
    let grace = tokio::select! {
        biased;
        _ = &mut connection => return,
        // Time to send GOAWAY, and for a request that crosses it.
        () = proxy.activity.stalled(limits.greeting, limits.patience) => Duration::from_secs(1),
        () = ending => limits.patience,
    };
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        _ = connection => {}
        () = proxy.activity.stalled(grace, limits.patience) => {}
    }
}
