//! Docker's rules for an image's config and a user's options.

use std::collections::BTreeMap;

use super::{Empty, Healthcheck, RunConfig};

/// PATH of containers whose image and user set none.
pub const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The user's options. The image provides those that are `None` or empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `--entrypoint`; empty, or one empty word, clears the image's.
    pub entrypoint: Option<Vec<String>>,
    /// The arguments after the image's name.
    pub args: Vec<String>,
    /// `KEY=VALUE`, or `KEY` to unset the image's.
    pub env: Vec<String>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub exposed_ports: Vec<String>,
    pub volumes: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub stop_signal: Option<String>,
    pub healthcheck: Option<Healthcheck>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no command specified: the image has none, so add one after its name")]
pub struct NoCommand;

impl RunConfig {
    /// The config of a container. Its command is `entrypoint` followed by `cmd`.
    pub fn merge(&self, options: &Options) -> Result<RunConfig, NoCommand> {
        let given = options.entrypoint.as_ref();
        let entrypoint = given.unwrap_or(&self.entrypoint);
        let cleared = matches!(&entrypoint[..], [word] if word.is_empty());
        let entrypoint = if cleared { Vec::new() } else { entrypoint.clone() };
        // The image's arguments are made for the image's entrypoint.
        let own = given.is_none() && options.args.is_empty();
        let cmd = if own { &self.cmd } else { &options.args }.clone();
        if entrypoint.is_empty() && cmd.is_empty() {
            return Err(NoCommand);
        }
        let text = |given: &Option<String>, own: &String| {
            given.as_ref().filter(|text| !text.is_empty()).unwrap_or(own).clone()
        };
        let join = |own: &BTreeMap<String, Empty>, more: &[String]| {
            let more = more.iter().map(|key| (key.clone(), Empty {}));
            own.clone().into_iter().chain(more).collect()
        };
        let labels = self.labels.clone().into_iter().chain(options.labels.clone());
        Ok(RunConfig {
            entrypoint,
            cmd,
            env: merge_env(&merge_env(&[DEFAULT_PATH], &self.env), &options.env),
            user: text(&options.user, &self.user),
            working_dir: text(&options.working_dir, &self.working_dir),
            exposed_ports: join(&self.exposed_ports, &options.exposed_ports),
            volumes: join(&self.volumes, &options.volumes),
            labels: labels.collect(),
            stop_signal: text(&options.stop_signal, &self.stop_signal),
            healthcheck: merge_healthcheck(self.healthcheck.as_ref(), options.healthcheck.as_ref()),
        })
    }
}

/// Adds the variables of `over` to `base`. A repeated name keeps its position and takes the last value;
/// `KEY` without a value removes the variable.
pub fn merge_env(base: &[impl AsRef<str>], over: &[impl AsRef<str>]) -> Vec<String> {
    let (mut merged, mut places) = (Vec::<Option<&str>>::new(), BTreeMap::new());
    for entry in base.iter().map(AsRef::<str>::as_ref).chain(over.iter().map(AsRef::as_ref)) {
        match entry.split_once('=') {
            Some((name, _)) => {
                let place: usize = *places.entry(name).or_insert(merged.len());
                merged.resize(merged.len().max(place + 1), None);
                merged[place] = Some(entry);
            }
            None => places.remove(entry).into_iter().for_each(|place| merged[place] = None),
        }
    }
    merged.into_iter().flatten().map(str::to_owned).collect()
}

/// Field by field. `None` if there is no check, or it is turned off.
fn merge_healthcheck(
    image: Option<&Healthcheck>,
    user: Option<&Healthcheck>,
) -> Option<Healthcheck> {
    let image = image.cloned().unwrap_or_default();
    let user = user.cloned().unwrap_or_default();
    fn first<T: Default + PartialEq>(user: T, image: T) -> T {
        if user == T::default() { image } else { user }
    }
    let merged = Healthcheck {
        test: first(user.test, image.test),
        interval: first(user.interval, image.interval),
        timeout: first(user.timeout, image.timeout),
        start_period: first(user.start_period, image.start_period),
        start_interval: first(user.start_interval, image.start_interval),
        retries: first(user.retries, image.retries),
    };
    let off = merged.test.first().is_none_or(|kind| kind == "NONE");
    (!off).then_some(merged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ImageConfig;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn users_entrypoint_and_arguments_replace_the_images() {
        let image = |entrypoint, cmd| RunConfig {
            entrypoint: words(entrypoint),
            cmd: words(cmd),
            ..RunConfig::default()
        };
        let clear = Some(vec![String::new()]);
        for (entrypoint, cmd, given, args, expected) in [
            ("", "sh", None, "", Some("sh")),
            ("", "sh", None, "ls -l", Some("ls -l")),
            ("run", "a b", None, "", Some("run a b")),
            ("run", "a b", None, "c", Some("run c")),
            ("run", "a b", Some(words("other")), "", Some("other")),
            ("run", "a b", Some(words("other")), "c", Some("other c")),
            ("run", "a b", clear.clone(), "c", Some("c")),
            ("run", "a b", clear, "", None),
            ("run", "a b", Some(Vec::new()), "", None),
            ("", "", None, "", None),
        ] {
            let options =
                Options { entrypoint: given.clone(), args: words(args), ..Options::default() };
            let merged = image(entrypoint, cmd).merge(&options).ok();
            let command = merged.map(|config| [config.entrypoint, config.cmd].concat());
            assert_eq!(command, expected.map(words), "{entrypoint:?} {cmd:?} {given:?} {args:?}");
        }
    }

    #[test]
    fn users_variables_replace_or_unset_the_images() {
        let merged = merge_env(&words("PATH=/bin A=1 B=2"), &words("B=3 PATH=/x C=4=5 B=6 A"));
        assert_eq!(merged, words("PATH=/x B=6 C=4=5"));
        let image = RunConfig { cmd: words("sh"), ..RunConfig::default() };
        assert_eq!(image.merge(&Options::default()).unwrap().env, [DEFAULT_PATH]);
    }

    /// With a search for each name, this would take many minutes.
    #[test]
    fn many_variables_are_merged_in_linear_time() {
        let all: Vec<_> = (0..200_000).map(|n| format!("V{n}=1")).collect();
        let merged = merge_env(&all, &words("V0 V1=2 V0=3"));
        assert_eq!((&*merged[0], &*merged[199_999], merged.len()), ("V1=2", "V0=3", 200_000));
    }

    #[test]
    fn health_checks_are_merged_field_by_field() {
        let image = Healthcheck { test: words("CMD a"), interval: 5, ..Healthcheck::default() };
        let user = Healthcheck { interval: 7, retries: 2, ..Healthcheck::default() };
        let merged = merge_healthcheck(Some(&image), Some(&user)).unwrap();
        assert_eq!((merged.test, merged.interval, merged.retries), (words("CMD a"), 7, 2));
        let off = Healthcheck { test: words("NONE"), ..Healthcheck::default() };
        assert_eq!(merge_healthcheck(Some(&image), Some(&off)), None);
        assert_eq!(merge_healthcheck(None, None), None);
    }

    #[test]
    fn volumes_and_labels_are_joined_with_the_images() {
        let json = r#"{"architecture": "amd64", "os": "linux", "history": null,
            "rootfs": {"type": "layers", "diff_ids": null},
            "config": {"User": "33", "Cmd": ["a"], "Env": null, "Volumes": {"/data": {}},
                "ExposedPorts": {"80/tcp": {}}, "Labels": {"a": "1", "b": "1"}, "OnBuild": null,
                "StopSignal": "SIGRTMIN+3", "WorkingDir": "/srv", "Entrypoint": null}}"#;
        let image: ImageConfig = serde_json::from_str(json).unwrap();
        let options = Options {
            user: Some("web".to_owned()),
            exposed_ports: words("443/tcp"),
            volumes: words("/cache"),
            labels: BTreeMap::from([("b".to_owned(), "2".to_owned())]),
            ..Options::default()
        };
        let merged = image.config.merge(&options).unwrap();
        assert_eq!((&merged.user[..], &merged.working_dir[..]), ("web", "/srv"));
        assert_eq!(merged.stop_signal, "SIGRTMIN+3");
        assert_eq!(merged.exposed_ports.into_keys().collect::<Vec<_>>(), ["443/tcp", "80/tcp"]);
        assert_eq!(merged.volumes.into_keys().collect::<Vec<_>>(), ["/cache", "/data"]);
        assert_eq!(merged.labels.into_values().collect::<Vec<_>>(), ["1", "2"]);
    }
}
