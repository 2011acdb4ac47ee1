//! Settings of a store.

use std::path::PathBuf;
use std::time::Duration;

use weft_identity::Cipher;

use crate::log::memory::MemoryDisk;

/// How to open a store. [`StoreConfig::new`] sets the usual values.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Directory of the store, for [`super::Store::open`].
    pub dir: PathBuf,
    /// Number of this manager. Numbers are assigned by the log and never reused.
    pub number: u64,
    /// ID of the cluster; messages of other clusters are refused.
    pub cluster_id: String,
    /// Seed of all randomness: election timeouts, and the incarnation of a new store. Must be
    /// random at every start, except in simulations.
    pub seed: u64,
    pub timings: Timings,
    pub limits: LogLimits,
    /// Maximum number of proposals in flight; more wait until their deadline.
    pub proposals_in_flight: usize,
    /// Timeout of a proposal, a read barrier or a membership change.
    pub deadline: Duration,
    /// Encryption of the log and the snapshots; off by default.
    pub cipher: Cipher,
}

/// Heartbeat and election timeouts. A failed leader is replaced after between `election_max +
/// election_min` and twice `election_max`, plus two rounds of votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    pub heartbeat: Duration,
    pub election_min: Duration,
    /// Also the time for which a leader is trusted after its last message.
    pub election_max: Duration,
}

/// Default disk reserve: four chunks of the log, or a snapshot of a large cluster twice.
const RESERVE: u64 = 64 * 1024 * 1024;

/// Limits for compacting the log, and for writing to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// Number of entries after the last snapshot that triggers the next one.
    pub snapshot_after: u64,
    /// Number of entries kept although a snapshot has them. A follower that is further behind gets
    /// the snapshot. Applying never lags this far, which avoids openraft #2116 (entries purged
    /// while they are being applied).
    pub keep: u64,
    /// Maximum number of entries by which a learner may be behind when it becomes a voter.
    pub promote_lag: u64,
    /// Free bytes on the store's file system below which proposals are refused. Must leave room for
    /// a snapshot and a chunk of the log.
    pub reserve: u64,
}

#[derive(Clone, Debug)]
pub enum Backend {
    /// A directory used by this store only.
    Disk(PathBuf),
    /// An in-memory disk, for simulations.
    Memory(MemoryDisk),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("manager number 0 is reserved")]
    NumberZero,
    #[error(
        "heartbeat {heartbeat:?}, election {min:?} to {max:?}: must increase, and the shortest \
         election time must be at least twice the heartbeat"
    )]
    Timings { heartbeat: Duration, min: Duration, max: Duration },
    #[error("{name} must not be 0")]
    Zero { name: &'static str },
}

impl Default for Timings {
    fn default() -> Self {
        Timings {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(500),
        }
    }
}

impl Default for LogLimits {
    fn default() -> Self {
        LogLimits { snapshot_after: 10_000, keep: 10_000, promote_lag: 200, reserve: RESERVE }
    }
}

impl StoreConfig {
    pub fn new(dir: PathBuf, number: u64, cluster_id: impl Into<String>, seed: u64) -> Self {
        StoreConfig {
            dir,
            number,
            cluster_id: cluster_id.into(),
            seed,
            timings: Timings::default(),
            limits: LogLimits::default(),
            proposals_in_flight: 1024,
            deadline: Duration::from_secs(5),
            cipher: Cipher::default(),
        }
    }

    /// Checks the values against each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.number == 0 {
            return Err(ConfigError::NumberZero);
        }
        let Timings { heartbeat, election_min: min, election_max: max } = self.timings;
        if heartbeat.is_zero() || min < heartbeat * 2 || max <= min {
            return Err(ConfigError::Timings { heartbeat, min, max });
        }
        if self.proposals_in_flight == 0 {
            return Err(ConfigError::Zero { name: "proposals_in_flight" });
        }
        if self.limits.snapshot_after == 0 {
            return Err(ConfigError::Zero { name: "limits.snapshot_after" });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_refused() {
        let good = StoreConfig::new("/nowhere".into(), 1, "c", 1);
        assert_eq!(good.validate(), Ok(()));
        let mut bad = good.clone();
        bad.number = 0;
        assert_eq!(bad.validate(), Err(ConfigError::NumberZero));
        let mut bad = good.clone();
        bad.timings.election_min = bad.timings.heartbeat;
        assert!(matches!(bad.validate(), Err(ConfigError::Timings { .. })));
        let mut bad = good.clone();
        bad.timings.election_max = bad.timings.election_min;
        assert!(matches!(bad.validate(), Err(ConfigError::Timings { .. })));
        let mut bad = good;
        bad.proposals_in_flight = 0;
        assert_eq!(bad.validate(), Err(ConfigError::Zero { name: "proposals_in_flight" }));
    }
}
