//! Rotation of the root certificate: creates the next root, and certifies it with the current one
//! for nodes that trust only that.

use std::time::SystemTime;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyIdMethod,
    KeyUsagePurpose, string::Ia5String, string::PrintableString,
};
use thiserror::Error;
use time::OffsetDateTime;
use weft_identity::{IdentityError, IssuedError, pem, root_id};
use weft_model::{
    Cluster,
    root::{FormerRoot, RootRotation},
};
use x509_parser::{
    certificate::X509Certificate, der_parser::asn1_rs::Tag, extensions::ParsedExtension,
    x509::X509Name,
};

use super::{
    Authority, AuthorityError, Subject,
    authority::{BACKDATE, IdentityIssueError, MIN_VALIDITY, SUCCESSORS, new_serial},
    new_secret,
};

/// A root certificate with its key in PEM, as given by an administrator.
#[derive(Clone, Copy)]
pub struct ExternalRoot<'a> {
    /// `--ca-cert`
    pub certificate: &'a str,
    /// `--ca-key`
    pub key: &'a str,
}

/// Reasons why a root certificate cannot be used as the next one.
#[derive(Debug, Error)]
pub enum RotationError {
    #[error("must have exactly one certificate in PEM")]
    Certificate,
    #[error("is not the certificate of a certificate authority")]
    NotAuthority,
    #[error("is not valid now")]
    Validity,
    #[error("is already the current root certificate of the cluster")]
    Present,
    /// The cluster may have had a reason to replace it.
    #[error("was already replaced by an earlier rotation")]
    Former,
    /// The subject has attributes that cannot be copied into other certificates unchanged.
    #[error("has a subject with unsupported attributes")]
    Name,
    /// An unknown form, an unsupported algorithm, or the key of another certificate.
    #[error("is not the private key of the root certificate in PKCS #8, SEC 1 or PKCS #1")]
    Key(#[source] AuthorityError),
    /// The current or the next root cannot be loaded.
    #[error("cannot be used")]
    Authority(#[from] AuthorityError),
    #[error("cannot be used")]
    Root(#[from] IssuedError),
    #[error("cannot be used")]
    Sign(#[from] rcgen::Error),
    #[error("signs no certificates that nodes accept")]
    Issue(#[from] IdentityIssueError),
    #[error("signs no certificates that nodes accept")]
    Identity(#[from] IdentityError),
}

/// Returns the next root certificate of `cluster`: the given one, or a new one.
pub fn next_root(
    cluster: &Cluster,
    given: Option<ExternalRoot<'_>>,
    now: SystemTime,
) -> Result<RootRotation, RotationError> {
    let name = cluster.id.to_string();
    let present = Authority::load(&cluster.root_certificate, &cluster.root_key, name.clone())?;
    let next = match given {
        Some(given) => import_root(given, name, now)?,
        None => Authority::create(&name, now)?,
    };
    let (id, present_id) = (root_id(next.root_pem())?, root_id(present.root_pem())?);
    if id == present_id {
        return Err(RotationError::Present);
    }
    if cluster.former_roots.iter().any(|former| former.id == id) {
        return Err(RotationError::Former);
    }
    let rotation = RootRotation {
        id,
        certificate: next.root_pem().to_owned(),
        key: next.key_pem(),
        former: FormerRoot {
            id: present_id,
            certificate: present.root_pem().to_owned(),
            successor: certify(&present, &next, now)?,
        },
        worker_token: new_secret(),
        manager_token: new_secret(),
        keep_clients: false,
        abandoned: Vec::new(),
    };
    check_issued(cluster, &rotation, now)?;
    Ok(rotation)
}

fn import_root(
    given: ExternalRoot<'_>,
    cluster: String,
    now: SystemTime,
) -> Result<Authority, RotationError> {
    let certificates =
        pem::certificates(given.certificate).map_err(|_| RotationError::Certificate)?;
    let [root] = &certificates[..] else { return Err(RotationError::Certificate) };
    let parsed = parse(root)?;
    if !parsed.is_ca() {
        return Err(RotationError::NotAuthority);
    }
    let begins: SystemTime = parsed.validity().not_before.to_datetime().into();
    let key = pem::to_pkcs8(given.key).unwrap_or_else(|| pem::tidy(given.key));
    let next =
        Authority::load(&pem::certificate_pem(root), &key, cluster).map_err(RotationError::Key)?;
    if begins > now || next.ends() < now + MIN_VALIDITY {
        return Err(RotationError::Validity);
    }
    Ok(next)
}

fn parse(root: &[u8]) -> Result<X509Certificate<'_>, RotationError> {
    let parsed = x509_parser::parse_x509_certificate(root);
    parsed.map(|(_, parsed)| parsed).map_err(|_| RotationError::Certificate)
}

/// Certifies the next root's key with the current root.
fn certify(
    present: &Authority,
    next: &Authority,
    now: SystemTime,
) -> Result<String, RotationError> {
    let roots = pem::certificates(next.root_pem()).map_err(|_| RotationError::Certificate)?;
    let root = parse(roots.first().ok_or(RotationError::Certificate)?)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = name_of(root.subject()).ok_or(RotationError::Name)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(SUCCESSORS));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.use_authority_key_identifier_extension = true;
    // Some programs find the issuer by its key identifier, which must match both certificates.
    if let Some(id) = key_identifier(&root) {
        params.key_identifier_method = KeyIdMethod::PreSpecified(id);
    }
    params.serial_number = Some(new_serial());
    params.not_before = OffsetDateTime::from(now - BACKDATE);
    params.not_after = OffsetDateTime::from(present.ends().min(next.ends()));
    Ok(params.signed_by(next.issuer().key(), present.issuer())?.pem())
}

fn key_identifier(root: &X509Certificate<'_>) -> Option<Vec<u8>> {
    root.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    })
}

/// Copies a name unchanged, because the verification of a chain compares its bytes.
fn name_of(name: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut copy = DistinguishedName::new();
    for part in name.iter_rdn() {
        let mut attributes = part.iter();
        let (Some(attribute), None) = (attributes.next(), attributes.next()) else { return None };
        let kind = DnType::CustomDnType(attribute.attr_type().iter()?.collect());
        let text = std::str::from_utf8(attribute.attr_value().data).ok()?.to_owned();
        let value = match attribute.attr_value().header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text),
            Tag::PrintableString => DnValue::PrintableString(PrintableString::try_from(text).ok()?),
            Tag::Ia5String => DnValue::Ia5String(Ia5String::try_from(text).ok()?),
            _ => return None,
        };
        if copy.get(&kind).is_some() {
            return None;
        }
        copy.push(kind, value);
    }
    Some(copy)
}

/// Issues a test certificate as during the rotation, and checks that nodes accept it both during
/// the rotation and afterwards.
fn check_issued(
    cluster: &Cluster,
    next: &RootRotation,
    now: SystemTime,
) -> Result<(), RotationError> {
    let mut during = cluster.clone();
    during.root_rotation = Some(next.clone().into());
    let subject = Subject { role: weft_identity::Role::Manager, node_id: "test".to_owned() };
    let identity = Authority::of(&during)?.issue_identity(&subject, MIN_VALIDITY, now)?;
    identity.trusting(&next.certificate)?;
    Ok(())
}
