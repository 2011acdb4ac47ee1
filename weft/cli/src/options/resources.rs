//! Memory, CPU time and processes, for `run` and `update`.

use clap::{Args, value_parser};
use weft_docker_types::values;
use weft_proto::v1;

#[derive(Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Resources")]
pub struct ResourceFlags {
    /// Memory limit, such as 512m
    #[arg(short, long, value_name = "BYTES", value_parser = values::bytes)]
    pub memory: Option<u64>,
    /// Limit on memory plus swap (-1: unlimited swap) [default: twice the memory limit]
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, value_parser = values::swap::limit)]
    pub memory_swap: Option<i64>,
    /// Memory that the container keeps when memory is scarce
    #[arg(long, value_name = "BYTES", value_parser = values::bytes)]
    pub memory_reservation: Option<u64>,
    /// Number of CPUs, such as 0.5
    #[arg(long, value_name = "CPUS", value_parser = values::nano_cpus)]
    pub cpus: Option<u64>,
    /// Weight against other containers when CPU time is scarce [default: 1024]
    #[arg(short, long, value_name = "N")]
    pub cpu_shares: Option<u64>,
    /// Microseconds of CPU time in each period (-1: unlimited)
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = value_parser!(i64).range(-1..))]
    pub cpu_quota: Option<i64>,
    /// Period of --cpu-quota in microseconds [default: 100000]
    #[arg(long, value_name = "N")]
    pub cpu_period: Option<u64>,
    /// CPUs that the container may use, such as 0-3,8
    #[arg(long, value_name = "LIST")]
    pub cpuset_cpus: Option<String>,
    /// Limit on processes and threads (0 or -1: unlimited)
    #[arg(long, value_name = "N", allow_hyphen_values = true, value_parser = value_parser!(i64).range(-1..))]
    pub pids_limit: Option<i64>,
}

impl ResourceFlags {
    pub fn limits(&self) -> v1::Limits {
        v1::Limits {
            memory_bytes: self.memory.unwrap_or(0),
            nano_cpus: self.cpus.unwrap_or(0),
            pids: positive(self.pids_limit),
        }
    }

    pub fn cgroup(&self) -> Option<v1::CgroupOptions> {
        let options = v1::CgroupOptions {
            cpu_shares: self.cpu_shares.unwrap_or(0),
            cpu_quota: positive(self.cpu_quota),
            cpu_period: self.cpu_period.unwrap_or(0),
            cpuset_cpus: self.cpuset_cpus.clone().unwrap_or_default(),
            memory_swap: self.memory_swap.unwrap_or(0),
            memory_reservation: self.memory_reservation.unwrap_or(0),
        };
        (options != v1::CgroupOptions::default()).then_some(options)
    }
}

fn positive(value: Option<i64>) -> u64 {
    value.and_then(|value| value.try_into().ok()).unwrap_or(0)
}
