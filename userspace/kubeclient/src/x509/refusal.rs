//! Why a server's certificate is refused.

/// Why a server's certificate is refused. No text quotes the certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The named field of a certificate cannot be parsed.
    Malformed(&'static str),
    UnknownCriticalExtension,
    /// With the start of the validity, in seconds since the epoch.
    NotValidYet(i64),
    /// With the end of the validity, in seconds since the epoch.
    Expired(i64),
    NotForServers,
    UnknownIssuer,
    BadSignature,
    UnsupportedAlgorithm,
    IssuerIsNoAuthority,
    PathTooLong,
    NameNotPermitted,
    NoValidPolicy,
    TooComplex,
}
