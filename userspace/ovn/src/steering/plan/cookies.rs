//! The cookies of our flows, and those of ovnkube-node's.

use crate::openflow::Cookie;

/// The cookie of the planned flows: `neighstr` in ASCII. It differs from OVN-Kubernetes' cookies
/// (0xdeff105, 0x0304, 0x0305, 0xe745ecf105 and hashes of services), and a comparison with the plan
/// deletes no flow with another cookie.
pub const COOKIE: Cookie = Cookie::own(*b"hstr");

/// The cookie of the fallback flows, which stay without an agent.
#[doc(hidden)]
pub const FALLBACK_COOKIE: Cookie = Cookie::own(*b"fall");

/// The cookie of the flows that override the fallback flows. The steering lease owns them.
#[doc(hidden)]
pub const OVERRIDE_COOKIE: Cookie = Cookie::own(*b"ovrd");

/// The cookie of ovnkube-node's usual flows.
pub const MANAGER_COOKIE: Cookie = Cookie(0xdef_f105);

/// The cookie of the flows with which a starting ovnkube-node drops the routers' gratuitous ARP, or on OpenShift all
/// their ARP requests.
pub(crate) const STARTUP_COOKIE: Cookie = Cookie(0x0305);

/// The cookies of ovnkube-node's own flows on external bridges: the usual one, path MTU discovery,
/// gratuitous ARP and services with a local traffic policy. Those of other services are hashes.
pub(super) const MANAGER_COOKIES: [Cookie; 4] = [
    MANAGER_COOKIE,
    Cookie(0x0304),
    STARTUP_COOKIE,
    Cookie(0xe7_45ec_f105),
];
