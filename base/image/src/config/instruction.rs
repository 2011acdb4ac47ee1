//! Dockerfile instructions that change only the config, for `commit --change`.

use super::{Empty, RunConfig, signal_number};

const KNOWN: &str = "expected CMD, ENTRYPOINT, ENV, EXPOSE, LABEL, STOPSIGNAL, USER, VOLUME or \
                     WORKDIR with a value";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid change {instruction:?}: {reason}")]
pub struct InstructionError {
    instruction: String,
    reason: &'static str,
}

/// Leaves out the values of `ENV`, which may be passwords.
fn shown(instruction: &str) -> String {
    let mut words = instruction.trim().split([' ', '\t', '=']);
    match (words.next(), words.next()) {
        (Some(word), Some(name)) if word.eq_ignore_ascii_case("ENV") => {
            format!("{word} {name} ...")
        }
        _ => instruction.to_owned(),
    }
}

impl RunConfig {
    /// Applies an instruction such as `ENV A=1`. Variables in it are not expanded.
    pub fn apply(&mut self, instruction: &str) -> Result<(), InstructionError> {
        let split = instruction.trim().split_once(char::is_whitespace).ok_or(KNOWN);
        split
            .and_then(|(word, value)| self.set(&word.to_ascii_uppercase(), value.trim()))
            .map_err(|reason| InstructionError { instruction: shown(instruction), reason })
    }

    fn set(&mut self, word: &str, value: &str) -> Result<(), &'static str> {
        match word {
            "CMD" => self.cmd = command(value),
            "ENTRYPOINT" => self.entrypoint = command(value),
            "ENV" => {
                for (key, value) in pairs(value)? {
                    self.env.retain(|old| old.split('=').next() != Some(&key));
                    self.env.push(format!("{key}={value}"));
                }
            }
            "LABEL" => self.labels.extend(pairs(value)?),
            "EXPOSE" => {
                let ports: Option<Vec<_>> = words(value)?.iter().map(|text| port(text)).collect();
                let ports = ports.ok_or("expected ports such as 80 or 53/udp")?;
                self.exposed_ports.extend(ports.into_iter().map(|port| (port, Empty {})));
            }
            "VOLUME" => self.volumes.extend(words(value)?.into_iter().map(|path| (path, Empty {}))),
            "USER" => self.user = words(value)?.join(" "),
            "WORKDIR" => {
                let dir = std::path::Path::new("/").join(&self.working_dir);
                self.working_dir = dir.join(words(value)?.join(" ")).display().to_string();
            }
            "STOPSIGNAL" => {
                signal_number(value).ok_or("unknown signal")?;
                value.clone_into(&mut self.stop_signal);
            }
            _ => return Err(KNOWN),
        }
        Ok(())
    }
}

/// Parses a JSON array, or else a line for the shell.
fn command(value: &str) -> Vec<String> {
    serde_json::from_str(value)
        .unwrap_or_else(|_| ["/bin/sh", "-c", value].map(String::from).into())
}

/// Parses a JSON array, or else words with quotes.
fn words(value: &str) -> Result<Vec<String>, &'static str> {
    serde_json::from_str(value).ok().or_else(|| shlex::split(value)).ok_or("a quote is not closed")
}

/// Parses `A=1 B="2 3"`, or the older form `A 1`.
fn pairs(value: &str) -> Result<Vec<(String, String)>, &'static str> {
    let pair = |word: &String| {
        let (key, value) = word.split_once('=').filter(|(key, _)| !key.is_empty())?;
        Some((key.to_owned(), value.to_owned()))
    };
    match &words(value)?[..] {
        [key, rest @ ..] if !key.contains('=') && !rest.is_empty() => {
            Ok(vec![(key.clone(), rest.join(" "))])
        }
        all => all.iter().map(pair).collect::<Option<_>>().ok_or("expected KEY=VALUE"),
    }
}

fn port(text: &str) -> Option<String> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (number, protocol) = (number.parse::<u16>().ok()?, protocol.to_ascii_lowercase());
    let valid = number > 0 && ["tcp", "udp", "sctp"].contains(&protocol.as_str());
    valid.then(|| format!("{number}/{protocol}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instructions_change_the_config() {
        let mut config = RunConfig::default();
        let all = r#"cmd ["a", "b c"]; ENTRYPOINT exec x; ENV A=1 B="2 3"; ENV A 4 5; LABEL k=v;
            EXPOSE 80 53/UDP; VOLUME ["/d"]; USER 33; WORKDIR /srv; WORKDIR www; STOPSIGNAL SIGINT"#;
        all.split(';').for_each(|instruction| config.apply(instruction).unwrap());
        let expected = r#"{"Cmd": ["a", "b c"], "Entrypoint": ["/bin/sh", "-c", "exec x"],
            "Env": ["B=2 3", "A=4 5"], "Labels": {"k": "v"}, "Volumes": {"/d": {}}, "User": "33",
            "ExposedPorts": {"80/tcp": {}, "53/udp": {}}, "WorkingDir": "/srv/www",
            "StopSignal": "SIGINT"}"#;
        for wrong in ["", "CMD", "RUN x", "ENV A", "ENV A='", "EXPOSE 1 0", "STOPSIGNAL X"] {
            assert!(config.apply(wrong).is_err(), "{wrong}");
        }
        assert!(!config.apply("ENV A='hunter2").unwrap_err().to_string().contains("hunter2"));
        assert_eq!(config, serde_json::from_str(expected).unwrap());
    }
}
