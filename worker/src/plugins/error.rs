//! Errors of finding and calling a plugin.

use weft_model::{
    Rejected,
    spec::{Field, Invalid},
};

use super::{Kind, SOCKETS, transport::Failure};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{kind} driver {name}: plugin not found")]
    NotFound { kind: Kind, name: String },
    #[error("{kind} plugin {name} is disabled")]
    Disabled { kind: Kind, name: String },
    /// The plugin is of another kind, or its reply is invalid.
    #[error("{kind} plugin {name}: {why}")]
    Unusable { kind: Kind, name: String, why: String },
    /// Nothing was sent.
    #[error("{kind} plugin {name} cannot be reached: {why}")]
    Unreachable { kind: Kind, name: String, why: String },
    /// The call may have had its effect.
    #[error("{kind} plugin {name}: {method}: {why}")]
    NoReply { kind: Kind, name: String, method: String, why: String },
    #[error("{kind} plugin {name}: {method}: not implemented")]
    Unimplemented { kind: Kind, name: String, method: String },
    #[error("{kind} plugin {name}: {method}: {why}")]
    Refused { kind: Kind, name: String, method: String, why: String },
}

impl Error {
    pub(super) fn of_call(kind: Kind, name: &str, method: &str, failure: Failure) -> Self {
        let (name, method) = (name.to_owned(), method.to_owned());
        match failure {
            Failure::Unreachable(why) => Self::Unreachable { kind, name, why },
            Failure::Broken(why) | Failure::NoReply(why) => {
                Self::NoReply { kind, name, method, why }
            }
            Failure::Unimplemented => Self::Unimplemented { kind, name, method },
            Failure::Refused(why) => Self::Refused { kind, name, method, why },
        }
    }

    pub fn hint(&self) -> String {
        match self {
            Self::NotFound { name, .. } if name.contains(['/', ':']) => {
                format!("check the spelling, or install it: weft plugin install {name}")
            }
            Self::NotFound { name, .. } => format!(
                "check the spelling; if it is a plugin, install or start it: it is not in weft \
                 plugin ls, and there is no {SOCKETS}/{name}.sock"
            ),
            Self::Disabled { name, .. } => format!("weft plugin enable {name}"),
            Self::Unreachable { .. } => "start the plugin, or see its log".to_owned(),
            Self::Unusable { .. }
            | Self::NoReply { .. }
            | Self::Unimplemented { .. }
            | Self::Refused { .. } => "see the log of the plugin".to_owned(),
        }
    }
}

impl From<Error> for Rejected {
    fn from(error: Error) -> Self {
        let hint = error.hint();
        let (kind, name, why) = match error {
            Error::NotFound { kind, name } => {
                let (field, reason) = match kind {
                    Kind::Network => (
                        Field::Driver,
                        "must be bridge, macvlan, ipvlan, ovs, overlay or a running plugin",
                    ),
                    Kind::Ipam => (Field::IpamDriver, "must be default or a running plugin"),
                    Kind::Volume => (Field::VolumeDriver, "plugin not found"),
                };
                return Invalid::new(field, name, reason).hint(hint).into();
            }
            Error::Disabled { kind, name } => (kind, name, "it is disabled".to_owned()),
            Error::Unusable { kind, name, why } => (kind, name, why),
            Error::Unreachable { kind, name, why } => {
                (kind, name, format!("cannot be reached: {why}"))
            }
            Error::Unimplemented { kind, name, method } => {
                (kind, name, format!("{method}: not implemented"))
            }
            Error::NoReply { kind, name, method, why }
            | Error::Refused { kind, name, method, why } => {
                (kind, name, format!("{method}: {why}"))
            }
        };
        Self::Forbidden { what: format!("{kind} plugin {name}"), why, hint }
    }
}
