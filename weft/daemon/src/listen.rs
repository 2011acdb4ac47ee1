//! TCP listeners of the daemon. Their addresses may appear after the daemon has started, as with a
//! VPN or DHCP; containers start without waiting for them.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::net::TcpListener;
use weft_worker::{host::facts, local::Pending};

use super::socket;

/// Interval between attempts to bind an address.
const RETRY: Duration = Duration::from_secs(1);

/// Addresses that cannot be bound yet, by flag.
#[derive(Clone, Debug, Default)]
pub struct PendingAddresses(Arc<Mutex<BTreeMap<&'static str, Pending>>>);

impl PendingAddresses {
    /// Returns the pending flags with the reasons.
    pub fn list(&self) -> Vec<Pending> {
        self.0.lock().values().cloned().collect()
    }

    pub async fn bind(&self, flag: &'static str, address: SocketAddr) -> TcpListener {
        let mut entry = None;
        loop {
            match socket::listen(address) {
                Ok(listener) => {
                    if entry.is_some() {
                        tracing::info!(%address, "listening");
                    }
                    return listener;
                }
                Err(error) => {
                    let pending = pending(flag, address, &error);
                    let known = self.0.lock().insert(flag, pending.clone());
                    if known.as_ref() != Some(&pending) {
                        pending.log();
                    }
                    entry.get_or_insert_with(|| Entry { waiting: self, flag });
                }
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Removes the pending address when it is bound or no longer needed.
struct Entry<'a> {
    waiting: &'a PendingAddresses,
    flag: &'static str,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.waiting.0.lock().remove(self.flag);
    }
}

/// Returns the reason and the hint for an address that the host lacks.
pub(super) fn not_own(address: IpAddr) -> (String, String) {
    let own = facts::addresses().unwrap_or_default();
    let own: Vec<_> = own.iter().map(|(link, ip)| format!("{ip} on {link}")).collect();
    let why = format!("this host does not have the address {address} yet");
    (why, format!("its addresses: {}", own.join(", ")))
}

fn pending(flag: &str, address: SocketAddr, error: &io::Error) -> Pending {
    let (why, hint) = match error.kind() {
        ErrorKind::AddrNotAvailable => not_own(address.ip()),
        ErrorKind::AddrInUse => {
            let port = address.port();
            (format!("port {port} is in use"), format!("ss -ltnp sport = :{port}"))
        }
        _ => (error.to_string(), String::new()),
    };
    Pending { setting: format!("{flag} {address}"), why, hint }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn address_in_use_is_bound_once_it_is_free() {
        let first = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = first.local_addr().expect("its address");
        let waiting = PendingAddresses::default();
        let binding = waiting.bind("--listen-addr", address);
        tokio::pin!(binding);
        let early = tokio::time::timeout(RETRY / 2, &mut binding).await;
        assert!(early.is_err(), "it is in use");
        let [pending] = <[Pending; 1]>::try_from(waiting.list()).expect("one address");
        assert_eq!(pending.setting, format!("--listen-addr {address}"));
        assert!(pending.why.contains("in use"), "{pending:?}");
        drop(first);
        assert_eq!(binding.await.local_addr().expect("its address"), address);
        assert_eq!(waiting.list(), []);
    }
}
