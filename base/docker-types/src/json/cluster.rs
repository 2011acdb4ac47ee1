//! The cluster.

use jiff::Timestamp;
use weft_proto::v1;

use crate::{
    row::{Columns, Row},
    text::time::{ago, rfc3339},
};

/// `weft cluster client-cert --ls`
pub const CLIENT_COLUMNS: Columns = Columns {
    shown: &[
        ("Name", "NAME"),
        ("Serial", "SERIAL"),
        ("CreatedSince", "CREATED"),
        ("Expires", "EXPIRES"),
        ("Status", "STATUS"),
        ("Role", "ROLE"),
    ],
    more: &[("CreatedAt", "CREATED AT"), ("RevokedAt", "REVOKED AT")],
    id: "Serial",
};

pub fn client_row(certificate: &v1::ClientCertificateInfo, now: Timestamp) -> Row {
    let revoked = certificate.revoked_at.as_ref();
    let status = match (revoked, certificate.former_root) {
        (Some(_), _) => "Revoked",
        (None, true) => "Valid until the root certificate is rotated",
        (None, false) => "Valid",
    };
    Row::new([
        ("CreatedAt", rfc3339(certificate.issued_at.as_ref())),
        ("CreatedSince", ago(certificate.issued_at.as_ref(), now)),
        ("Expires", rfc3339(certificate.expires_at.as_ref())),
        ("Name", certificate.name.clone()),
        ("RevokedAt", revoked.map(|at| rfc3339(Some(at))).unwrap_or_default()),
        (
            "Role",
            if certificate.role() == v1::ClientRole::Read { "read" } else { "admin" }.to_owned(),
        ),
        ("Serial", certificate.serial.clone()),
        ("Status", status.to_owned()),
    ])
}
