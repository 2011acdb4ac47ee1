//! Network adapters whose checksum offload is known to damage VXLAN.

use std::{fs, net::UdpSocket, os::fd::AsRawFd as _};

use super::Finding;

/// `ETHTOOL_GTXCSUM` of linux/ethtool.h.
const GET_TX_CHECKSUM: u32 = 0x16;

/// Returns the devices of VMware's driver that compute the checksums of outgoing packets.
pub(super) fn suspects() -> Vec<String> {
    let devices = fs::read_dir("/sys/class/net").into_iter().flatten().flatten();
    let vmware = devices.filter(|device| {
        let driver = fs::read_link(device.path().join("device/driver"));
        driver.is_ok_and(|driver| driver.ends_with("vmxnet3"))
    });
    let names = vmware.filter_map(|device| device.file_name().into_string().ok());
    names.filter(|name| offloads(name) == Some(true)).collect()
}

fn offloads(device: &str) -> Option<bool> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    // `struct ethtool_value`: the command and its result.
    let mut value = [GET_TX_CHECKSUM, 0];
    // SAFETY: all-zero bytes are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(device.bytes().take(libc::IFNAMSIZ - 1)) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_data = value.as_mut_ptr().cast();
    // SAFETY: the request and the value that it points to outlive the call.
    let result =
        unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
    (result == 0).then_some(value[1] != 0)
}

pub(super) fn finding(device: &str) -> Finding {
    Finding::warning(
        "underlay",
        format!("{device} is a vmxnet3 adapter that computes checksums"),
        "some versions of it damage TCP inside VXLAN, while pings and the test packets still pass",
        format!(
            "if connections between nodes hang: ethtool -K {device} tx-checksum-ip-generic off"
        ),
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn offload_is_read_from_the_device() {
        assert_eq!(super::offloads("lo"), Some(true));
        assert_eq!(super::offloads("absent"), None);
    }
}
