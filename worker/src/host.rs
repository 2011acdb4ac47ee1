//! The host as the worker finds it: its [`facts`], DNS servers ([`resolv_conf`]), files in /etc
//! and network namespaces ([`netns`]), and the [`memory`] of this process.

pub(crate) mod absent_mounts;
pub mod backups;
pub(crate) mod etc_files;
pub mod facts;
pub mod faulty_mounts;
pub mod mounted_disks;
pub mod name_service;
pub mod netns;
pub(crate) mod ports;
pub(crate) mod readings;
pub mod resolv_conf;
pub mod resources;
pub mod silent_mounts;
