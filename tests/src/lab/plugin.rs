//! Managed plugins in a registry of the lab, packed as `docker plugin create` packs them.

use std::fs;

use serde_json::{Value, json};

use super::{Lab, registry::Registry};

impl Lab {
    /// Pushes a plugin as `REPOSITORY:TAG`, and returns its whole name. The shell script `files` fills
    /// its root file system, which is the current directory.
    pub fn push_plugin(
        &self,
        registry: &Registry,
        name: &str,
        files: &str,
        config: &Value,
    ) -> String {
        let dir = tempfile::tempdir_in(self.dir()).expect("the lab's directory can be written");
        let sh = |script: &str| {
            self.outside(&format!("set -e; cd {}; {script}", dir.path().display())).ok()
        };
        let write = |file: &str, value: &Value| {
            fs::write(dir.path().join(file), value.to_string()).expect("a file can be written");
        };
        let (repository, tag) = name.split_once(':').expect("the name has a tag");
        let url = format!("http://{}/v2/{repository}", registry.address);
        let curl = "curl -fsS --noproxy '*'";
        let upload = |file: &str, media_type: &str| {
            let digest = format!("sha256:{}", sh(&format!("sha256sum {file} | cut -c -64")));
            sh(&format!(
                "to=$({curl} -X POST -D - {url}/blobs/uploads/ | sed -n 's/^Location: //Ip' | tr -d '\\r')
                 {curl} -T {file} \"$to&digest={digest}\""
            ));
            let size = fs::metadata(dir.path().join(file)).expect("the file exists").len();
            json!({ "mediaType": media_type, "digest": digest, "size": size })
        };
        sh(&format!("mkdir rootfs; (cd rootfs; {files}); tar -C rootfs -c . | gzip -1 >layer"));
        let layer = upload("layer", "application/vnd.docker.image.rootfs.diff.tar.gzip");
        let mut config = config.clone();
        // Like Docker, names the compressed layer.
        config["rootfs"] = json!({ "type": "layers", "diff_ids": [layer["digest"]] });
        write("config", &config);
        let media_type = "application/vnd.docker.distribution.manifest.v2+json";
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type,
            "config": upload("config", "application/vnd.docker.plugin.v1+json"),
            "layers": [layer],
        });
        write("manifest", &manifest);
        sh(&format!("{curl} -H 'Content-Type: {media_type}' -T manifest {url}/manifests/{tag}"));
        format!("{}/{name}", registry.address)
    }

    /// Pushes a plugin that is a Python script, whose first argument is the path of its socket. It has
    /// the programs of the host's /usr. `config` needs `interface.socket`, and no `entrypoint`.
    pub fn push_python_plugin(
        &self,
        registry: &Registry,
        name: &str,
        script: &str,
        config: &Value,
    ) -> String {
        let mut config = config.clone();
        let socket = config["interface"]["socket"].as_str().expect("the config names a socket");
        let socket = format!("/run/docker/plugins/{socket}");
        config["entrypoint"] = json!(["/usr/bin/python3", "/plugin.py", socket]);
        let mut mounts = config["mounts"].as_array().cloned().unwrap_or_default();
        mounts.push(json!({ "source": "/usr", "destination": "/usr", "options": ["rbind", "ro"] }));
        config["mounts"] = mounts.into();
        let files = format!("cp {script} plugin.py; ln -s usr/bin usr/sbin usr/lib usr/lib64 .");
        self.push_plugin(registry, name, &files, &config)
    }
}
