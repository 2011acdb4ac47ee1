//! Hides the values of environment variables, which are often passwords, and the passwords of volumes
//! from callers with read-only access.

use std::collections::BTreeMap;

use weft_model::spec::UnusedLog;

use crate::v1;

/// Request extension for callers that may not see these values.
#[derive(Clone, Copy, Debug)]
pub struct HideEnvironment;

/// A message that may contain environment variables.
pub trait Environment {
    fn hide_environment(&mut self);
}

/// Returns the answer without the values that the caller may not see.
pub fn shown_to<T: Environment>(request: &tonic::Extensions, mut answer: T) -> T {
    if request.get::<HideEnvironment>().is_some() {
        answer.hide_environment();
    }
    answer
}

fn names_only(variables: &mut [String]) {
    for variable in variables {
        let name = variable.find('=').unwrap_or(variable.len());
        variable.truncate(name);
    }
}

/// Removes the passwords from the options of a volume. Only a plugin knows which of its own options
/// are passwords, so these lose all values.
fn without_passwords(options: &mut BTreeMap<String, String>) {
    for (key, value) in options {
        match key.as_str() {
            "type" | "size" => {}
            "o" => *value = public_mount_options(value),
            "device" => *value = public_device(value),
            _ => value.clear(),
        }
    }
}

fn public_mount_options(all: &str) -> String {
    const PRIVATE: [&str; 4] = ["pass", "secret", "key", "token"];
    // CIFS doubles a comma in a password, and takes a password after the user: `user=NAME%PASSWORD`.
    let all = all.replace(",,", "");
    let shown = all.split(',').map(|option| {
        let name = option.split('=').next().unwrap_or_default();
        match PRIVATE.iter().any(|word| name.to_ascii_lowercase().contains(word)) {
            true => name,
            false => option.split('%').next().unwrap_or_default(),
        }
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Removes `USER:PASSWORD@` from a URL.
fn public_device(device: &str) -> String {
    match device.split_once("//").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?)))
    {
        Some((scheme, (_, place))) => format!("{scheme}//{place}"),
        None => device.to_owned(),
    }
}

impl Environment for v1::Volume {
    fn hide_environment(&mut self) {
        without_passwords(&mut self.options);
        if !self.driver.is_empty() {
            // Any option of a plugin may be a password, and its status may repeat them.
            self.options.values_mut().for_each(String::clear);
            self.status.clear();
        }
    }
}

impl Environment for v1::ManagedPlugin {
    fn hide_environment(&mut self) {
        names_only(&mut self.env);
        self.args.clear();
    }
}

impl Environment for v1::LogRecord {
    fn hide_environment(&mut self) {
        self.env.clear();
    }
}

impl Environment for v1::ServiceLogsResponse {
    fn hide_environment(&mut self) {
        self.record.hide_environment();
    }
}

impl Environment for v1::Mount {
    fn hide_environment(&mut self) {
        without_passwords(&mut self.volume_options);
        if !self.volume_driver.is_empty() {
            self.volume_options.values_mut().for_each(String::clear);
        }
    }
}

impl<T: Environment> Environment for Option<T> {
    fn hide_environment(&mut self) {
        self.iter_mut().for_each(T::hide_environment);
    }
}

impl<T: Environment> Environment for Vec<T> {
    fn hide_environment(&mut self) {
        self.iter_mut().for_each(T::hide_environment);
    }
}

impl Environment for v1::ContainerSpec {
    fn hide_environment(&mut self) {
        names_only(&mut self.env);
        self.mounts.hide_environment();
        // The options of other log drivers hold tokens and addresses with passwords.
        let options = self.log.iter_mut().flat_map(|log| &mut log.options);
        options.filter(|(key, _)| !UnusedLog::is_known_option(key)).for_each(|(_, it)| it.clear());
    }
}

impl Environment for v1::ServiceSpec {
    fn hide_environment(&mut self) {
        self.container.hide_environment();
    }
}

impl Environment for v1::Service {
    fn hide_environment(&mut self) {
        self.spec.hide_environment();
        self.previous_spec.hide_environment();
    }
}

impl Environment for v1::Task {
    fn hide_environment(&mut self) {
        self.container.hide_environment();
    }
}

impl Environment for v1::Container {
    fn hide_environment(&mut self) {
        names_only(&mut self.env);
        self.mounts.hide_environment();
        self.spec.hide_environment();
        if let Some(run) = &mut self.run {
            run.container.hide_environment();
        }
    }
}

impl Environment for v1::WatchResponse {
    fn hide_environment(&mut self) {
        use v1::watch_response::Object;
        match &mut self.object {
            Some(Object::Service(service)) => service.hide_environment(),
            Some(Object::Task(task)) => task.hide_environment(),
            Some(
                Object::Node(_)
                | Object::Network(_)
                | Object::Fault(_)
                | Object::Secret(_)
                | Object::Config(_)
                | Object::Route(_)
                | Object::Policy(_)
                | Object::Device(_)
                | Object::Binding(_)
                | Object::VolumeMove(_)
                | Object::User(_)
                | Object::Alert(_),
            )
            | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_values_are_hidden() {
        let spec = || {
            let env = vec!["PASSWORD=hunter2=1".to_owned(), "EMPTY=".to_owned()];
            Some(v1::ContainerSpec { env, ..Default::default() })
        };
        let service = Some(v1::ServiceSpec { container: spec(), ..Default::default() });
        let service =
            v1::Service { previous_spec: service.clone(), spec: service, ..Default::default() };
        let run = Some(v1::RunSpec { container: spec(), ..Default::default() });
        let env = vec!["PASSWORD=hunter2".to_owned()];
        let container = v1::Container { run, env, ..Default::default() };
        let mut request = tonic::Extensions::new();
        assert!(format!("{:?}", shown_to(&request, service.clone())).contains("hunter2"));
        request.insert(HideEnvironment);
        let task = v1::Task { container: spec(), ..Default::default() };
        let texts = [
            format!("{:?}", shown_to(&request, Some(service))),
            format!("{:?}", shown_to(&request, vec![container])),
            format!("{:?}", shown_to(&request, task)),
        ];
        for text in texts {
            assert!(text.contains("PASSWORD") && !text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn passwords_of_volumes_are_hidden() {
        for (key, value, shown) in [
            ("o", "addr=a,Password=hunter2,,x,vers=3", "addr=a,Password,vers=3"),
            ("o", "name=me,secret=hunter2,user=me%hunter2", "name=me,secret,user=me"),
            ("device", "https://me:hunter2@dav/a", "https://dav/a"),
            ("device", "//server/share", "//server/share"),
            ("sftp-pass", "hunter2", ""),
        ] {
            let mut options = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            without_passwords(&mut options);
            assert_eq!(options[key], shown);
        }
    }
}
