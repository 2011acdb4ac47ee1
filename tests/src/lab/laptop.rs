//! A host as a user's laptop with the stock WireGuard tools.

use std::path::Path;

use super::host::Host;

/// wireguard-go keeps its sockets in `/run`, and the machine's own `resolvconf` must not be called.
const UP: &str = r#"
    [ -e /run/laptop ] || { mount -t tmpfs none /run; touch /run/laptop; }
    resolvconf() { cat >/etc/resolv.conf; }
    export -f resolvconf
    wg-quick up "$0"
"#;

impl Host {
    /// Runs `wg-quick up` on a host that has no daemon.
    pub fn wg_quick(&self, file: &Path) {
        self.run(&["bash", "-ec", UP, &file.display().to_string()]).ok();
    }
}
