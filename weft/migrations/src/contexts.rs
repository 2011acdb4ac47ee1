//! The file `contexts.json` of a client. It may be read-only, so it is converted after each read, and
//! written with its next change.

use std::{fs, path::Path};

use serde_json::{Map, Value};

/// Brings the content of the file at `path` to the present form.
pub fn migrate(path: &Path, saved: &mut Value) {
    let Some(saved) = saved.as_object_mut() else { return };
    let managers = fs::read(path.with_file_name("managers.json")).ok();
    if let Some(managers) = managers.and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
        add_clusters(saved, &managers);
    }
    if let Some(Value::Object(logins)) = saved.get_mut("logins") {
        add_logins_of_any_host(logins);
    }
}

/// 0.4.0 kept the cluster and its managers by the host of a context, also after that was removed.
fn add_clusters(saved: &mut Map<String, Value>, managers: &Map<String, Value>) {
    let contexts = saved.get("contexts").and_then(Value::as_object).into_iter().flatten();
    let records = Vec::from_iter(contexts.filter_map(|(name, endpoint)| {
        let mut record = managers.get(endpoint.get("Host")?.as_str()?)?.as_object()?.clone();
        record.insert("is_unconfirmed".to_owned(), true.into());
        Some((name.clone(), record))
    }));
    if let Value::Object(clusters) = saved.entry("clusters").or_insert_with(|| Map::new().into()) {
        for (name, record) in records {
            clusters.entry(name).or_insert(record.into());
        }
    }
}

/// 0.4.0 saved a login by the ID of a node alone, which a restored copy of that node would overwrite.
fn add_logins_of_any_host(logins: &mut Map<String, Value>) {
    for (id, login) in logins.clone().into_iter().filter(|(key, _)| !key.contains('@')) {
        let any_host = format!("{id}@");
        if !logins.keys().any(|key| key.starts_with(&any_host)) {
            logins.insert(any_host, login);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn records_of_0_4_0_fill_only_the_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let managers = json!({ "ssh://a": { "cluster": "old", "hosts": ["ssh://b"] } });
        fs::write(dir.path().join("managers.json"), managers.to_string()).unwrap();
        let mut saved = json!({
            "contexts": {
                "one": { "Host": "ssh://a" }, "two": { "Host": "ssh://a" }, "far": { "Host": "ssh://c" },
            },
            "clusters": { "two": { "cluster": "new" } },
            "logins": { "n1": "root@a", "n2": "root@b", "n2@b/10.0.0.2": "root@b" },
        });
        migrate(&dir.path().join("contexts.json"), &mut saved);
        let one = json!({ "cluster": "old", "hosts": ["ssh://b"], "is_unconfirmed": true });
        assert_eq!(saved["clusters"], json!({ "one": one, "two": { "cluster": "new" } }));
        assert_eq!(saved["logins"]["n1@"], "root@a");
        assert_eq!(saved["logins"].get("n2@"), None);
    }
}
