//! Signatures that Go checks and `ring` does not: ECDSA on P-521, and ECDSA with SHA-512.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use ring::digest;
use rustls::{
    SignatureScheme,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id},
};

#[expect(deprecated, reason = "the other provider, aws-lc-rs, is banned: see deny.toml")]
pub(super) fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// The algorithms of `ring`, followed by those of this module.
pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let ring = provider().signature_verification_algorithms;
    let all = [ring.all, WITH_SHA512, WITH_OTHERS].concat();
    let mapping = [ring.mapping, &[(SignatureScheme::ECDSA_NISTP521_SHA512, WITH_SHA512)]].concat();
    WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
});

/// TLS 1.3 uses only the first. In TLS 1.2, the scheme of P-521 means SHA-512 on any curve.
const WITH_SHA512: &[&dyn SignatureVerificationAlgorithm] =
    &[&Ecdsa(Curve::P521, SHA512), &Ecdsa(Curve::P384, SHA512), &Ecdsa(Curve::P256, SHA512)];
const WITH_OTHERS: &[&dyn SignatureVerificationAlgorithm] =
    &[&Ecdsa(Curve::P521, SHA256), &Ecdsa(Curve::P521, SHA384)];

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

/// A hash function, and the identifier of ECDSA with it.
type Hash = (&'static digest::Algorithm, AlgorithmIdentifier);

const SHA256: Hash = (&digest::SHA256, alg_id::ECDSA_SHA256);
const SHA384: Hash = (&digest::SHA384, alg_id::ECDSA_SHA384);
const SHA512: Hash = (&digest::SHA512, alg_id::ECDSA_SHA512);

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let Ecdsa(curve, (algorithm, _)) = self;
        let hash = digest::digest(algorithm, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(hash.as_ref(), &signature)
                })
            };
        }
        let verified = match curve {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        let Ecdsa(_, (_, id)) = self;
        *id
    }
}
