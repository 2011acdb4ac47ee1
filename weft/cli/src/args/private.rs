//! Arguments that may contain a password. Errors and hints end up in the logs of pipelines, so they
//! do not repeat these.

/// Returns whether the value of a flag may contain a password.
pub fn is_private(flag: &str, value: &str) -> bool {
    match flag {
        "--password" | "--token" => true,
        "-e" | "--env" | "--env-add" => value.contains('='),
        _ => {
            let lower = value.to_ascii_lowercase();
            let is_named = |option: &str| {
                let names = option.rsplit_once('=').map_or("", |(names, _)| names);
                ["pass", "secret", "token", "-key"].iter().any(|word| names.contains(word))
            };
            lower.split(',').any(is_named)
        }
    }
}

/// Returns whether the words of a command line may contain a password.
pub fn in_command(words: &[&str]) -> bool {
    let is_joined = |word: &&str| match word.split_once('=') {
        Some((flag, value)) if flag.starts_with("--") => is_private(flag, value),
        // `-eKEY=VALUE`
        Some((flag, _)) => flag.starts_with("-e"),
        None => false,
    };
    let follows = |pair: &[&str]| {
        // `-de KEY=VALUE`
        let is_short = pair[0].starts_with('-') && !pair[0].starts_with("--");
        let flag = if is_short && pair[0].ends_with('e') { "-e" } else { pair[0] };
        flag.starts_with('-') && !pair[1].starts_with('-') && is_private(flag, pair[1])
    };
    words.iter().any(is_joined) || words.windows(2).any(follows)
}
