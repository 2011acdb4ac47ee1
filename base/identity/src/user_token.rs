//! The invitation or key of a user, on one line.

use std::{fmt, str::FromStr};

use crate::JoinToken;

const PREFIX: &str = "WFUSR-";
const SEPARATOR: char = '@';

/// The secret of `proof` is that of the user, and joins no node.
pub struct UserToken {
    pub proof: JoinToken,
    /// `HOST:PORT` of each manager.
    pub managers: Vec<String>,
}

impl fmt::Display for UserToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let proof = self.proof.to_string();
        write!(
            f,
            "{PREFIX}{}{SEPARATOR}{}",
            proof.split_once('-').unwrap_or_default().1,
            self.managers.join(",")
        )
    }
}

impl FromStr for UserToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = String::from_iter(text.split_whitespace());
        let text = text
            .trim_matches(|c| matches!(c, '"' | '\'') || crate::pasted::is_invisible(c))
            .strip_prefix(PREFIX)
            .ok_or("it does not begin with WFUSR-")?;
        let (proof, managers) = text.split_once(SEPARATOR).ok_or("its end is missing")?;
        let proof =
            format!("{}-{proof}", crate::token::PREFIX).parse().map_err(|_| "it is damaged")?;
        Ok(Self { proof, managers: managers.split(',').map(str::to_owned).collect() })
    }
}
