//! Parsers for mounts and devices: `-v`, `--mount`, `--tmpfs` and `--device`.

use std::path::{Component, Path, PathBuf};

use weft_model::spec::{cdi_name, check_volume_driver, check_volume_name};
use weft_proto::{convert::container::VOLUME_DRIVER_LABEL, v1};

use super::{ValueError, boolean, bytes, label, option};
use crate::text::escape::shown;

/// Parses `-v TARGET`, `-v VOLUME:TARGET[:OPTIONS]` or `-v DIR:TARGET[:OPTIONS]`. A missing source
/// is created.
pub fn volume(text: &str) -> Result<v1::Mount, ValueError> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => return Err("expected SOURCE:TARGET[:ro]".into()),
    };
    if parts.len() > 1 && source.is_empty() {
        return Err("the source before `:` is empty".into());
    }
    if !target.starts_with('/') {
        return Err("the target must be an absolute path".into());
    }
    let mut mount = if source.starts_with(['/', '.']) {
        v1::Mount {
            r#type: "bind".into(),
            source: absolute(source)?,
            make_source: true,
            ..Default::default()
        }
    } else {
        let source = volume_name(source)?;
        v1::Mount { r#type: "volume".into(), source, ..Default::default() }
    };
    mount.target = target.into();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => mount.read_only = true,
            "slave" | "rslave" if mount.r#type == "bind" => mount.propagation = option.into(),
            "nocopy" if mount.r#type == "volume" => mount.volume_nocopy = true,
            // No effect: there is no SELinux labelling, rprivate is the default propagation, and
            // the others are for Docker on macOS.
            "rw" | "z" | "Z" | "private" | "rprivate" | "cached" | "delegated" | "consistent" => {}
            other => return Err(ValueError::Unsupported(shown(other))),
        }
    }
    Ok(mount)
}

/// Parses `type=bind,source=DIR,target=DIR[,readonly]`, `type=volume,source=NAME,target=DIR` or
/// `type=tmpfs,target=DIR`.
pub fn mount(text: &str) -> Result<v1::Mount, ValueError> {
    let mut mount = v1::Mount { r#type: "volume".into(), ..Default::default() };
    let (mut of_volume, mut of_tmpfs) = (None, None);
    let mut of_data = None;
    for part in &fields(text)? {
        let (key, value) = part.split_once('=').unwrap_or((part, "true"));
        match key {
            "type" => mount.r#type = value.into(),
            "source" | "src" => mount.source = value.into(),
            "target" | "dst" | "destination" => mount.target = value.into(),
            "readonly" | "ro" => mount.read_only = boolean(value)?,
            "tmpfs-size" => mount.tmpfs_size = bytes(value)?,
            "tmpfs-mode" => mount.tmpfs_mode = mode(value)?,
            "volume-nocopy" => mount.volume_nocopy = boolean(value)?,
            "volume-subpath" => mount.volume_subpath = value.into(),
            "volume-label" => mount.volume_labels.extend([label(value)?]),
            "volume-opt" => mount.volume_options.extend([option(value)?]),
            "volume-driver" => mount.volume_driver = plugin(value)?,
            "scope" => {
                mount.volume_scope = scope(value)?;
                of_data = Some(key.to_owned());
            }
            "shared" => {
                mount
                    .volume_labels
                    .insert(weft_model::spec::SHARED_LABEL.into(), boolean(value)?.to_string());
                of_data = Some(key.to_owned());
            }
            "bind-propagation" => mount.propagation = value.into(),
            "consistency" => {}
            other => return Err(ValueError::Unsupported(shown(other))),
        }
        match key.split_once('-') {
            Some(("volume", _)) => of_volume = Some(key.to_owned()),
            Some(("tmpfs", _)) => of_tmpfs = Some(key.to_owned()),
            _ => {}
        }
    }
    let other = match mount.r#type.as_str() {
        "volume" => of_tmpfs,
        "tmpfs" => of_volume.or(of_data),
        "bind" => of_volume.or(of_tmpfs),
        other => {
            return Err(ValueError::Unsupported(format!(
                "type={} (use bind, volume or tmpfs)",
                shown(other)
            )));
        }
    };
    let misplaced = mount.r#type != "bind" && !mount.propagation.is_empty();
    let other = other.or_else(|| misplaced.then(|| "bind-propagation".to_owned()));
    if let Some(key) = other {
        return Err(format!("{key} cannot be combined with type={}", mount.r#type).into());
    }
    if !mount.target.starts_with('/') {
        return Err("the target must be an absolute path".into());
    }
    mount.source = match mount.r#type.as_str() {
        "tmpfs" if !mount.source.is_empty() => return Err("a tmpfs mount has no source".into()),
        "bind" if mount.source.starts_with(['/', '.']) => absolute(&mount.source)?,
        "bind" => return Err("the source of a bind mount must be an absolute path".into()),
        // A template is expanded for each task; the node checks the result.
        "volume" if mount.source.contains("{{") => mount.source,
        "volume" => volume_name(&mount.source)?,
        _ => String::new(),
    };
    Ok(mount)
}

/// Splits at commas. As in Docker, a field in double quotes may contain some, and `""` in it is a
/// quote: `"volume-opt=o=addr=10.0.0.9,rw"`.
pub fn fields(text: &str) -> Result<Vec<String>, String> {
    let (mut fields, mut field, mut quoted) = (Vec::new(), String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => field.push('"'),
            '"' if quoted || field.is_empty() => quoted = !quoted,
            ',' if !quoted => fields.push(std::mem::take(&mut field)),
            c => field.push(c),
        }
    }
    fields.push(field);
    if quoted { Err("missing closing quote".into()) } else { Ok(fields) }
}

/// Checks the name of a volume; empty for an anonymous one.
fn volume_name(name: &str) -> Result<String, String> {
    if !name.is_empty() {
        check_volume_name(name).map_err(|error| match error.hint {
            Some(hint) => format!("{:?} {}; {hint}", shown(name), error.reason),
            None => format!("{:?} {}", shown(name), error.reason),
        })?;
    }
    Ok(name.to_owned())
}

/// Returns the driver of a volume as in a spec, where `local` is left out.
pub fn plugin(name: &str) -> Result<String, String> {
    check_volume_driver(name).map_err(|error| error.to_string())?;
    Ok(if name == "local" { String::new() } else { name.to_owned() })
}

/// Parses the scope of a volume, and returns it as in a spec, where the default is left out.
pub fn scope(text: &str) -> Result<String, String> {
    match text {
        "cluster" => Ok(String::new()),
        "node" => Ok(text.to_owned()),
        other => Err(format!("scope {:?} must be cluster or node", shown(other))),
    }
}

/// Sets the driver of the volumes among these mounts.
pub fn set_driver(mounts: &mut [v1::Mount], driver: &str) {
    for mount in mounts.iter_mut().filter(|mount| mount.r#type == "volume") {
        driver.clone_into(&mut mount.volume_driver);
    }
}

pub fn set_image_driver(spec: &mut v1::ContainerSpec, driver: &str) {
    if !driver.is_empty() {
        spec.labels.insert(VOLUME_DRIVER_LABEL.to_owned(), driver.to_owned());
    }
}

/// Returns a path of the host without `.` and `..`, relative to the current directory.
pub(super) fn absolute(path: &str) -> Result<String, String> {
    let path = Path::new(path);
    let start = if path.is_absolute() {
        PathBuf::new()
    } else {
        std::env::current_dir().map_err(|error| format!("current directory: {error}"))?
    };
    let mut whole = PathBuf::from("/");
    for part in start.join(path).components() {
        match part {
            Component::Normal(name) => whole.push(name),
            Component::ParentDir => {
                whole.pop();
            }
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    let text = whole.into_os_string().into_string();
    text.map_err(|path| format!("{:?} is not UTF-8", shown(&path.to_string_lossy())))
}

/// Parses `--tmpfs TARGET[:size=64m,mode=1777]`.
pub fn tmpfs(text: &str) -> Result<v1::Mount, ValueError> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    if !target.starts_with('/') {
        return Err("the target must be an absolute path".into());
    }
    let mut mount =
        v1::Mount { r#type: "tmpfs".into(), target: target.into(), ..Default::default() };
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("size", size)) => mount.tmpfs_size = bytes(size)?,
            Some(("mode", mode)) => mount.tmpfs_mode = self::mode(mode)?,
            None if option == "ro" => mount.read_only = true,
            Some(("uid" | "gid" | "nr_inodes", _)) => mount.tmpfs_options.push(option.into()),
            None if matches!(option, "exec" | "suid" | "dev" | "noatime") => {
                mount.tmpfs_options.push(option.into())
            }
            // These are the defaults.
            None if matches!(option, "rw" | "noexec" | "nosuid" | "nodev") => {}
            _ => return Err(ValueError::Unsupported(shown(option))),
        }
    }
    Ok(mount)
}

/// Parses octal mode bits.
pub fn mode(text: &str) -> Result<u32, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode) if mode <= 0o7777 => Ok(mode),
        Ok(_) | Err(_) => Err(format!("{:?} is not an octal mode such as 1777", shown(text))),
    }
}

/// Checks `HOST[:CONTAINER][:rwm]` and returns it with all parts.
pub fn device(text: &str) -> Result<String, String> {
    const EXPECTED: &str = "expected HOST[:CONTAINER[:rwm]] such as /dev/fuse";
    if cdi_name(text).is_some() {
        return Ok(text.to_owned());
    }
    let is_access =
        |text: &str| !text.is_empty() && text.len() <= 3 && text.chars().all(|c| "rwm".contains(c));
    let parts: Vec<&str> = text.split(':').collect();
    let (host, container, access) = match parts[..] {
        [host] => (host, host, "rwm"),
        [host, access] if is_access(access) => (host, host, access),
        [host, container] => (host, container, "rwm"),
        [host, container, access] if is_access(access) => (host, container, access),
        _ => return Err(EXPECTED.into()),
    };
    if !(host.starts_with('/') && container.starts_with('/')) {
        return Err(EXPECTED.into());
    }
    Ok(format!("{host}:{container}:{access}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn short_syntax() {
        let here = std::env::current_dir().unwrap().display().to_string();
        for (text, kind, source, target) in [
            ("/srv:/data", "bind", "/srv", "/data"),
            ("/srv/../a/./b:/data:rw,cached", "bind", "/a/b", "/data"),
            ("./html:/data", "bind", &format!("{here}/html"), "/data"),
            (".:/data", "bind", &here, "/data"),
            ("/data", "volume", "", "/data"),
            ("db_1.x:/data:z", "volume", "db_1.x", "/data"),
        ] {
            let mount = volume(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            let found = (mount.r#type.as_str(), mount.source.as_str(), mount.target.as_str());
            assert_eq!(found, (kind, source, target), "{text}");
            assert_eq!((mount.make_source, mount.read_only), (kind == "bind", false), "{text}");
        }
        assert!(volume("/srv:/data:ro").unwrap().read_only);
        let mount = volume("data:/data:ro,nocopy").unwrap();
        assert!(mount.read_only && mount.volume_nocopy);
        for (text, wanted) in [
            ("data", "the target must be"),
            (":/data", "the source before"),
            ("/srv:data", "the target must be"),
            ("a/b:/data", "use an absolute path"),
            ("x:/data", "must be 2 to 255 letters"),
            ("-x:/data", "begin with a letter or digit"),
            ("/a:/b:exec", "unsupported: exec"),
            ("/a:/b:nocopy", "unsupported: nocopy"),
            ("/a:/b:ro:x", "expected SOURCE"),
        ] {
            let error = volume(text).expect_err(text).to_string();
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }

    #[test]
    fn long_syntax_of_volumes() {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        let text = "source=data,target=/data,volume-nocopy,volume-label=a=b,volume-opt=type=nfs,\
                    \"volume-opt=o=addr=10.0.0.9,rw\",volume-driver=local";
        let found = mount(text).unwrap();
        assert_eq!((found.r#type.as_str(), found.source.as_str()), ("volume", "data"));
        assert!(found.volume_nocopy && !found.read_only);
        assert_eq!(found.volume_labels, BTreeMap::from([pair("a", "b")]));
        let options = BTreeMap::from([pair("o", "addr=10.0.0.9,rw"), pair("type", "nfs")]);
        assert_eq!(found.volume_options, options);
        assert_eq!((found.volume_driver.as_str(), found.volume_scope.as_str()), ("", ""));
        let found = mount("src=data,dst=/data,volume-driver=rexray,scope=node").unwrap();
        assert_eq!((found.volume_driver.as_str(), found.volume_scope.as_str()), ("rexray", "node"));
        assert_eq!(mount("type=volume,dst=/data").unwrap().source, "");
        for (text, wanted) in [
            ("source=data", "the target must be"),
            ("source=a/b,target=/data", "use an absolute path"),
            ("type=npipe,target=/data", "unsupported: type=npipe"),
            ("target=/data,scope=host", "must be cluster or node"),
            ("type=tmpfs,target=/b,scope=node", "scope cannot be combined"),
            ("type=bind,source=/a,target=/b,volume-nocopy", "volume-nocopy cannot be combined"),
            ("type=volume,target=/b,tmpfs-size=1m", "tmpfs-size cannot be combined"),
            ("target=/b,\"volume-opt=a", "missing closing quote"),
        ] {
            let error = mount(text).expect_err(text).to_string();
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }

    #[test]
    fn tmpfs_options() {
        let mount = tmpfs("/run:size=64m,mode=1770").unwrap();
        assert_eq!((mount.tmpfs_size, mount.tmpfs_mode), (64 << 20, 0o1770));
        assert_eq!(tmpfs("/run:exec,uid=1").unwrap().tmpfs_options, ["exec", "uid=1"]);
        for bad in ["run", "/run:size=x", "/run:mode=9", "/run:owner=1"] {
            assert!(tmpfs(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn devices() {
        for (text, wanted) in [
            ("/dev/fuse", "/dev/fuse:/dev/fuse:rwm"),
            ("/dev/sda:r", "/dev/sda:/dev/sda:r"),
            ("/dev/sda:/dev/xvda", "/dev/sda:/dev/xvda:rwm"),
            ("/dev/sda:/dev/xvda:rw", "/dev/sda:/dev/xvda:rw"),
        ] {
            assert_eq!(device(text).as_deref(), Ok(wanted), "{text}");
        }
        for bad in ["", "fuse", "/dev/a:b", "/dev/a:/dev/b:x", "/dev/a:/dev/b:r:w", "/dev/a:"] {
            assert!(device(bad).is_err(), "{bad}");
        }
    }
}
