//! The services, names and checks by which the soak drives each database.

pub struct Database {
    pub name: &'static str,
    /// Path in the repository.
    pub guide: &'static str,
    /// Service that has the records.
    pub store: &'static str,
    pub services: &'static [&'static str],
    /// Name that follows the primary.
    pub primary: &'static str,
    /// Script that succeeds if the database, by its own account, could lose a member.
    pub is_redundant: &'static str,
}

pub const POSTGRESQL: Database = Database {
    name: "postgresql",
    guide: "docs/guides/postgresql.md",
    store: "pg",
    services: &["pg", "etcd"],
    primary: "primary",
    is_redundant: "weft exec db_etcd etcdctl endpoint health --cluster
        weft exec db_pg busybox wget -qO- http://127.0.0.1:8008/cluster | grep sync_standby",
};

pub const REDIS: Database = Database {
    name: "redis",
    guide: "docs/guides/redis.md",
    store: "redis",
    services: &["redis", "sentinel"],
    primary: "redis",
    is_redundant: r#"for slot in 1 2 3; do
          ask="weft exec db_sentinel.$slot sh /cli -p 26379"
          $ask info sentinel | grep 'status=ok.*sentinels=3'
          $ask info sentinel | grep sentinel_tilt:0
          $ask sentinel replicas db | grep -xA1 flags | grep -cx slave | grep -x 2
        done"#,
};

pub const GALERA: Database = Database {
    name: "galera",
    guide: "tests/tests/databases/galera.md",
    store: "galera",
    services: &["galera"],
    primary: "galera",
    is_redundant: "weft exec db_galera mariadb -u mysql -Ne 'show status' | grep -x wsrep_cluster_size.3",
};

impl Database {
    /// Returns the names of the members that have the records.
    pub fn members(&self) -> [String; 3] {
        [1, 2, 3].map(|slot| format!("{slot}.{}", self.store))
    }
}
