//! Facts that a host reports about itself, with or without Weft.

use jiff::Timestamp;

#[derive(Debug, Default)]
pub struct Facts {
    /// The distribution, such as `Debian 13`.
    pub system: String,
    /// As printed by `uname -m`.
    pub machine: String,
    pub hostname: String,
    /// Path of the program, also if it is not installed yet.
    pub program: String,
    pub is_installed: bool,
    /// Whether dpkg owns the program.
    pub is_packaged: bool,
    /// Whether an upgrade has replaced the program, and has not seen the node work since.
    pub is_pending: bool,
    /// Path of the daemon's socket; empty if none listens.
    pub socket: String,
    pub(crate) kernel: String,
    /// The same for two logins only if they lead to the same host.
    pub(crate) identity: String,
    pub(crate) has_systemd: bool,
    pub(crate) has_authorities: bool,
    /// ID of the cluster in the default state directory, if any.
    pub(crate) stored_cluster: String,
    /// Free bytes.
    pub(crate) program_room: u64,
    pub(crate) state_room: u64,
    pub(crate) interfaces: Vec<String>,
    pub(crate) ports: Vec<(u16, &'static str)>,
    /// Seconds by which the host's clock is ahead of this one.
    pub(crate) clock: i64,
}

impl Facts {
    /// Reads the lines `KEY=VALUE` that the step `facts` has just printed.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = Vec::from_iter(text.lines().filter_map(|line| line.split_once('=')));
        let all = |key: &'static str| pairs.iter().filter(move |it| it.0 == key).map(|it| it.1);
        let has = |key| all(key).next().is_some();
        let one = |key| all(key).next().unwrap_or_default().trim().replace(char::is_control, "?");
        let room = |key| one(key).parse().map_or(0, |kib: u64| kib.saturating_mul(1024));
        let ports = |protocol| {
            all(protocol)
                .filter_map(move |hex| Some((u16::from_str_radix(hex, 16).ok()?, protocol)))
        };
        Self {
            system: if has("system") {
                one("system").replace(" GNU/Linux", "")
            } else {
                "Linux".into()
            },
            machine: one("machine"),
            hostname: one("hostname"),
            program: one("program"),
            is_installed: has("installed"),
            is_packaged: has("packaged"),
            is_pending: has("pending"),
            socket: one("socket"),
            kernel: one("kernel"),
            identity: one("identity"),
            has_systemd: has("systemd"),
            has_authorities: has("authorities"),
            stored_cluster: one("cluster"),
            program_room: room("program_room"),
            state_room: room("state_room"),
            interfaces: all("interface").map(str::to_owned).collect(),
            ports: ports("tcp").chain(ports("udp")).collect(),
            clock: i64::from(one("time").parse().unwrap_or(0u32)) - Timestamp::now().as_second(),
        }
    }
}
