//! Cookies and port numbers, shared by matches, actions and flows.

use std::fmt;

use neighsteer_common::ids::OfPort;

/// An opaque number that marks a flow's owner. It is not part of the flow's identity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Cookie(pub u64);

impl Cookie {
    /// The upper 32 bits of every neighsteer cookie: `neig` in ASCII.
    const OWN: u64 = 0x6e65_6967;

    /// Creates a neighsteer cookie with the four ASCII characters in `name` as its lower 32 bits.
    #[must_use]
    pub const fn own(name: [u8; 4]) -> Self {
        Self(Self::OWN << 32 | u32::from_be_bytes(name) as u64)
    }

    /// Returns `true` if the cookie belongs to neighsteer. This includes flows created by its
    /// `learn` actions.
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

/// A bridge port referenced by a match or an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Port {
    /// A regular port, identified by its OpenFlow port number.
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
