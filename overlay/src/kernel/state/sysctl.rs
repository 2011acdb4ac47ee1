//! Kernel parameters.

use std::fmt;

use super::{Backend, Key, Object, ObjectKind, Objects, Verb};

/// Value of a kernel parameter, observed or desired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// This text, with normalised white space.
    Is(String),
    /// A number not smaller than this.
    AtLeast(u64),
}

impl Setting {
    pub fn text(&self) -> String {
        match self {
            Setting::Is(text) => text.clone(),
            Setting::AtLeast(value) => value.to_string(),
        }
    }
}

/// Returns a parameter with exactly this value.
pub(crate) fn setting(path: impl Into<String>, value: &str) -> Object {
    Object::Sysctl(path.into(), Setting::Is(value.to_owned()))
}

impl<'a> ObjectKind<'a> for (&'a String, &'a Setting) {
    const NAME: &'static str = "sysctl";
    const BACKEND: Backend = Backend::Sysctl;
    const OURS_ON_BORROWED_LINK: bool = true;

    fn key(self) -> Key {
        Key::Sysctl(self.0.clone())
    }

    fn print(self, _: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sysctl -w {}='{}'", self.0.replace('/', "."), self.1.text())
    }

    fn links(self) -> Vec<&'a str> {
        let link = self.0.split_once("/conf/").and_then(|(_, rest)| Some(rest.split_once('/')?.0));
        link.into_iter().filter(|link| !matches!(*link, "all" | "default")).collect()
    }

    fn is_satisfied_by(self, (_, observed): Self) -> bool {
        match (self.1, observed) {
            (Setting::AtLeast(least), Setting::Is(text)) => {
                text.parse::<u64>().is_ok_and(|value| value >= *least)
            }
            (wanted, observed) => wanted == observed,
        }
    }

    /// A parameter cannot be absent.
    fn needs_removal(self, _: &Objects) -> bool {
        false
    }
}
