//! A certificate's public key, and the signatures that it verifies.

use tokio_rustls::rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;

use super::{
    der::{Der, INTEGER, SEQUENCE, require},
    refusal::Refusal,
};

const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
const ECDSA: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const ED25519: &[u8] = b"\x2b\x65\x70";
const NULL: &[u8] = b"\x05\x00";
/// The OIDs of P-224, P-256, P-384 and P-521, each with the length in bytes of an uncompressed point.
const CURVES: [(&[u8], usize); 4] = [
    (b"\x2b\x81\x04\x00\x21", 57),
    (b"\x2a\x86\x48\xce\x3d\x03\x01\x07", 65),
    (b"\x2b\x81\x04\x00\x22", 97),
    (b"\x2b\x81\x04\x00\x23", 133),
];
/// Go's TLS client refuses a longer RSA modulus in any certificate that a server sends.
const MAX_RSA_BYTES: usize = 1_024;

/// An encoded `SubjectPublicKeyInfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PublicKey<'a>(&'a [u8]);

impl<'a> PublicKey<'a> {
    /// Checks the form of an RSA, ECDSA or Ed25519 key. A key of another algorithm is not examined.
    pub(super) fn parse(encoded: &'a [u8]) -> Option<Self> {
        let mut fields = Der(encoded).take(SEQUENCE)?;
        let mut algorithm = fields.take(SEQUENCE)?;
        let (key, _) = fields.bits()?;
        match algorithm.oid()? {
            RSA => {
                let mut numbers = Der(key).take(SEQUENCE)?;
                let modulus = numbers.unsigned(INTEGER)?;
                require(algorithm.0 == NULL && (1..=MAX_RSA_BYTES).contains(&modulus.len()))?;
                require(numbers.number(INTEGER)? > 0)?;
            }
            ECDSA => {
                let curve = (algorithm.oid()?, key.len());
                require(CURVES.contains(&curve) && key.first() == Some(&4))?;
            }
            ED25519 => require(algorithm.is_empty() && key.len() == 32)?,
            _ => {}
        }
        Some(Self(encoded))
    }

    /// Verifies a signature with the first of `algorithms` that is made for this kind of key.
    pub(crate) fn verify(
        self,
        algorithms: impl IntoIterator<Item = &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Refusal> {
        let encoded = SubjectPublicKeyInfoDer::from(self.0);
        let key = RawPublicKeyEntity::try_from(&encoded);
        let key = key.map_err(|_| Refusal::Malformed("public key"))?;
        for algorithm in algorithms {
            match key.verify_signature(algorithm, message, signature) {
                Ok(()) => return Ok(()),
                Err(webpki::Error::InvalidSignatureForPublicKey) => {
                    return Err(Refusal::BadSignature);
                }
                Err(_) => {}
            }
        }
        Err(Refusal::UnsupportedAlgorithm)
    }
}
