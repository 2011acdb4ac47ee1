//! Names of signals.

/// First real-time signal that programs can use.
const REAL_TIME: i32 = 34;
const MAX: i32 = 64;

/// Parses a signal in any of Docker's forms: `SIGTERM`, `TERM`, `SIGRTMIN+3`, `15`.
pub fn signal_number(text: &str) -> Option<i32> {
    if let Ok(number) = text.parse() {
        return (1..=MAX).contains(&number).then_some(number);
    }
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    if let Some(offset) = name.strip_prefix("RTMIN") {
        let offset: i32 =
            if offset.is_empty() { 0 } else { offset.strip_prefix('+')?.parse().ok()? };
        return (0..=MAX - REAL_TIME).contains(&offset).then_some(REAL_TIME + offset);
    }
    (1..REAL_TIME)
        .find(|number| signal_name(*number).and_then(|it| it.strip_prefix("SIG")) == Some(name))
}

/// The numbers are those of Linux, also on a client with others.
pub fn signal_name(number: i32) -> Option<&'static str> {
    const NAMES: &str = "SIGHUP SIGINT SIGQUIT SIGILL SIGTRAP SIGABRT SIGBUS SIGFPE SIGKILL SIGUSR1 SIGSEGV SIGUSR2 \
        SIGPIPE SIGALRM SIGTERM SIGSTKFLT SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGXCPU SIGXFSZ \
        SIGVTALRM SIGPROF SIGWINCH SIGIO SIGPWR SIGSYS";
    NAMES.split(' ').nth(usize::try_from(number).ok()?.checked_sub(1)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_by_name_or_number() {
        for (text, number) in [
            ("SIGTERM", Some(15)),
            ("int", Some(2)),
            ("9", Some(9)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMIN", Some(34)),
            ("", None),
            ("0", None),
            ("65", None),
            ("SIGRTMIN+31", None),
            ("NOPE", None),
        ] {
            assert_eq!(signal_number(text), number, "{text}");
        }
    }
}
