//! The cookies of our flows, and those of ovnkube-node's.

use crate::openflow::Cookie;

/// The upper half of all our cookies: `neig` in ASCII.
const OURS: u64 = 0x6e65_6967;

/// One of our cookies, whose lower half is these four ASCII characters.
pub(crate) const fn own_cookie(name: [u8; 4]) -> Cookie {
    Cookie(OURS << 32 | u32::from_be_bytes(name) as u64)
}

/// Whether a flow with this cookie is ours, or was learnt by a flow of ours.
pub(super) const fn is_own(cookie: Cookie) -> bool {
    cookie.0 >> 32 == OURS
}

/// The cookie of the planned flows: `neighstr` in ASCII. It differs from OVN-Kubernetes' cookies
/// (0xdeff105, 0x0304, 0x0305, 0xe745ecf105 and hashes of services), and a comparison with the plan
/// deletes no flow with another cookie.
pub const COOKIE: Cookie = own_cookie(*b"hstr");

/// The cookie of ovnkube-node's usual flows.
pub const MANAGER_COOKIE: Cookie = Cookie(0xdef_f105);

/// The cookies of ovnkube-node's own flows on external bridges: the usual one, path MTU discovery,
/// gratuitous ARP and services with a local traffic policy. Those of other services are hashes.
pub(super) const MANAGER_COOKIES: [Cookie; 4] = [
    MANAGER_COOKIE,
    Cookie(0x0304),
    Cookie(0x0305),
    Cookie(0xe7_45ec_f105),
];
