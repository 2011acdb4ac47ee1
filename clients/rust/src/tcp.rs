//! Connection to a manager on another host, with a client certificate.

use std::{path::PathBuf, time::SystemTime};

use tonic::transport::Channel;
use weft_identity::{
    ConnectError, HostPort, Identity, IdentityError, LiveIdentity, TrialError, pem,
};
use weft_model::error::chain;

use crate::{
    connection::Connection,
    error::{Error, short_message},
    text_file,
};

const NEW_CERTIFICATE: &str = "create a new one on a manager: weft cluster client-cert NAME";
const CLOCKS: &str = "compare the clocks of this host and the manager";

pub(crate) async fn connect(
    uri: &str,
    address: &str,
    connection: &Connection,
    given: Option<Identity>,
) -> Result<Channel, Error> {
    let address: HostPort =
        address.parse().map_err(|error| Error::usage(format!("--host {uri}"), error))?;
    let identity = LiveIdentity::new(given.map_or_else(|| identity(connection), Ok)?);
    weft_identity::try_connection(&identity, &address)
        .await
        .map_err(|error| explain(uri, &error))?;
    Ok(weft_identity::channel(&identity, &address))
}

fn explain(uri: &str, error: &TrialError) -> Error {
    let uri = uri.to_owned();
    let (why, hint) = match error {
        TrialError::Connect(ConnectError::Tcp { source, .. }) => {
            return Error::unreachable(&uri, short_message(source));
        }
        TrialError::Connect(ConnectError::Timeout { .. }) | TrialError::Closed(_) => {
            return Error::unreachable(&uri, chain(error));
        }
        TrialError::Expired(end) => {
            (format!("the client certificate expired at {}", date(*end)), NEW_CERTIFICATE)
        }
        TrialError::NotYetValid(start) => {
            (format!("the client certificate is not valid before {}", date(*start)), CLOCKS)
        }
        TrialError::Clocks | TrialError::Connect(ConnectError::Clock { .. }) => {
            (error.to_string(), CLOCKS)
        }
        TrialError::Rejected => (error.to_string(), NEW_CERTIFICATE),
        TrialError::OtherAuthority => (
            "the server's certificate is not signed by the authority in --tls-ca".to_owned(),
            "the files belong to another cluster, or to a root that was rotated; create new ones \
             on a manager: weft cluster client-cert NAME",
        ),
        TrialError::Worker
        | TrialError::OtherProtocol
        | TrialError::Connect(ConnectError::Tls { .. }) => {
            (chain(error), "give the address and the cluster port of a manager, usually 2377")
        }
    };
    Error::Untrusted { uri, why, hint }
}

fn date(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time).map(|time| time.to_string()).unwrap_or_default()
}

/// A PEM file, with the flag that names it.
struct File {
    what: String,
    text: String,
}

impl File {
    fn read(flag: &str, path: Option<&PathBuf>) -> Result<Self, Error> {
        let path = path.ok_or_else(|| Error::usage(flag, "required with tcp://"))?;
        let what = format!("{flag} {}", path.display());
        if what.contains("-----BEGIN") {
            return Err(Error::usage(flag, "takes the name of a file, not its content"));
        }
        match text_file::read(path) {
            Ok(text) => Ok(Self { what, text }),
            Err(source) => Err(Error::Io { what, source }),
        }
    }

    fn with_certificates(self) -> Result<Self, Error> {
        match pem::certificates(&self.text) {
            Ok(found) if found.is_empty() => Err(self.invalid("contains no certificate in PEM")),
            Ok(_) => Ok(self),
            Err(error) => Err(self.invalid(error)),
        }
    }

    fn invalid(&self, why: impl std::fmt::Display) -> Error {
        Error::usage(&self.what, why)
    }
}

pub fn identity(connection: &Connection) -> Result<Identity, Error> {
    let roots = File::read("--tls-ca", connection.tls_ca.as_ref())?.with_certificates()?;
    let own = File::read("--tls-cert", connection.tls_cert.as_ref())?.with_certificates()?;
    let key = File::read("--tls-key", connection.tls_key.as_ref())?;
    Identity::from_pem(&own.text, &key.text, &roots.text).map_err(|error| match error {
        IdentityError::Pem { reason, .. } => key.invalid(reason),
        IdentityError::Key(_) => key.invalid(format!("is not the key of {}", own.what)),
        IdentityError::Trust(_) => own.invalid(format!("is not signed by {}", roots.what)),
        IdentityError::NoCertificate | IdentityError::Subject(_) => own.invalid(chain(&error)),
    })
}
