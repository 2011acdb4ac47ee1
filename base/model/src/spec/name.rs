//! Validation of names and labels, and safe display of invalid ones.

use std::collections::BTreeMap;

use super::{Field, Invalid};

/// Maximum length of a name: that of a DNS label (RFC 1035 section 2.3.4).
const NAME_MAX: usize = 63;
/// Maximum length of a device name (`IFNAMSIZ` of Linux, without the NUL).
const DEVICE_MAX: usize = 15;
const LABELS_MAX: usize = 1_000;
/// Maximum size of a label's key and value together, in bytes.
const LABEL_BYTES_MAX: usize = 64 * 1024;

/// Validates the name of an object.
pub fn check_name(field: Field, name: &str) -> Result<(), Invalid> {
    let mut bytes = name.bytes();
    let first = bytes.next().is_some_and(|byte| byte.is_ascii_alphanumeric());
    let rest = bytes.all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if first && rest && name.len() <= NAME_MAX {
        Ok(())
    } else {
        Err(Invalid::new(field, name, "must match [a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}"))
    }
}

/// Validates the name of a network device (`dev_valid_name` of Linux).
pub fn check_device(field: Field, name: &str) -> Result<(), Invalid> {
    let clean = name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/' && byte != b':');
    if (1..=DEVICE_MAX).contains(&name.len()) && clean && name != "." && name != ".." {
        return Ok(());
    }
    let reason =
        format!("must be the name of a device: 1 to {DEVICE_MAX} characters, no / : space");
    Err(Invalid::new(field, name, reason))
}

/// Validates the name of a new device. [`check_device`] accepts more, because
/// stored commands pass through it again.
pub fn check_new_device(field: Field, name: &str) -> Result<(), Invalid> {
    check_device(field.clone(), name)?;
    if name.contains('%') {
        return Err(Invalid::new(field, name, "may not contain %, which the kernel replaces"));
    }
    if matches!(name, "all" | "default") {
        return Err(Invalid::new(field, name, "is reserved by the kernel"));
    }
    Ok(())
}

/// Validates the number and size of labels.
pub fn check_label_count(labels: &BTreeMap<String, String>) -> Result<(), Invalid> {
    if labels.len() > LABELS_MAX {
        let reason = format!("at most {LABELS_MAX} labels are allowed");
        return Err(Invalid::new(Field::LabelCount, labels.len(), reason));
    }
    for (key, value) in labels {
        if key.is_empty() {
            return Err(Invalid::new(Field::Label, format!("={value}"), "the key is empty"));
        }
        if key.len() + value.len() > LABEL_BYTES_MAX {
            let reason = format!("key and value may have {LABEL_BYTES_MAX} bytes together");
            return Err(Invalid::new(Field::Label, key, reason));
        }
    }
    Ok(())
}

/// Returns the text in quotes, with everything but printable ASCII escaped, cut to `most`
/// characters.
pub fn escape(text: &str, most: usize) -> String {
    let escaped: String = text.escape_default().take(most + 1).collect();
    if escaped.chars().count() > most {
        let cut: String = escaped.chars().take(most).collect();
        format!("\"{cut}...\"")
    } else {
        format!("\"{escaped}\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected_and_escaped() {
        for good in ["a", "web", "Web-1.x_y", &"a".repeat(63)] {
            assert_eq!(check_name(Field::Name, good), Ok(()), "{good}");
        }
        for bad in ["", "-a", ".", "../x", "a/b", "a b", "a\n", "ü", "a\0", "a ", &"a".repeat(64)]
        {
            assert!(check_name(Field::Name, bad).is_err(), "{bad:?}");
        }
        assert_eq!(
            check_name(Field::NetworkName, "x\"; flush\u{1b}").unwrap_err().to_string(),
            "invalid network name \"x\\\"; flush\\u{1b}\": must match [a-zA-Z0-9][a-zA-Z0-9_.-]{0,62}"
        );
    }

    #[test]
    fn device_names_that_the_kernel_would_change_are_rejected() {
        assert_eq!(check_new_device(Field::Name, "br0.5"), Ok(()));
        for bad in ["x%d", "%", "all", "default", "a/b"] {
            assert!(check_new_device(Field::Name, bad).is_err(), "{bad}");
        }
    }
}
