//! Cookies and port numbers, shared by matches, actions and flows.

use std::fmt;

use crate::OfPort;

/// An opaque number that marks a flow's owner. It is not part of the flow's identity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Cookie(pub u64);

impl Cookie {
    /// The upper half of all cookies of neighsteer: `neig` in ASCII.
    const OWN: u64 = 0x6e65_6967;

    /// The cookie of neighsteer whose lower half is these four ASCII characters.
    #[doc(hidden)]
    #[must_use]
    pub const fn own(name: [u8; 4]) -> Self {
        Self(Self::OWN << 32 | u32::from_be_bytes(name) as u64)
    }

    /// Whether a flow with this cookie is neighsteer's, or was learnt by a flow of neighsteer.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_own(self) -> bool {
        self.0 >> 32 == Self::OWN
    }
}

impl fmt::Display for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A port of a bridge, in a match or an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    /// An ordinary port, by its OpenFlow number.
    Number(OfPort),
    /// The bridge's internal port to the host (`LOCAL`).
    Local,
}

impl From<OfPort> for Port {
    fn from(port: OfPort) -> Self {
        Self::Number(port)
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => fmt::Display::fmt(number, f),
            Self::Local => f.write_str("LOCAL"),
        }
    }
}
