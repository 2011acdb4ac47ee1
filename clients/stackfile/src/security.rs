//! `--security-opt`, for flags and stack files.

use std::path::Path;
use weft_client::{Error, text_file};
use weft_docker_types::{text::escape::shown, values::run::SecurityOpt};
use weft_proto::v1;

pub fn secure(spec: &mut v1::ContainerSpec, option: &SecurityOpt) -> Result<(), Error> {
    match option {
        SecurityOpt::NoNewPrivileges(set) => spec.no_new_privileges = *set,
        SecurityOpt::SeccompUnconfined(set) => {
            (spec.seccomp_unconfined, spec.seccomp_profile) = (*set, String::new())
        }
        SecurityOpt::SeccompProfile(file) => {
            let what = format!("--security-opt seccomp={}", shown(file));
            let text = text_file::read(Path::new(file))
                .map_err(|source| Error::Io { what: what.clone(), source })?;
            let profile: serde_json::Value = text.parse().map_err(|why| Error::usage(what, why))?;
            (spec.seccomp_unconfined, spec.seccomp_profile) = (false, profile.to_string());
        }
        SecurityOpt::SystemPathsUnconfined => spec.system_paths_unconfined = true,
        SecurityOpt::AppArmor(profile) => spec.apparmor_profile.clone_from(profile),
        SecurityOpt::Given => {}
    }
    Ok(())
}
