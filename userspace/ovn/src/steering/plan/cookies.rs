//! OpenFlow cookies that identify which flows belong to neighsteer and which to ovnkube-node.

use neighsteer_openflow::ids::Cookie;

use crate::model::constants::OVNKUBE_COOKIE;

/// The cookie for planned flows (`neighstr` in ASCII). It is distinct from the cookies that
/// OVN-Kubernetes uses (0xdeff105, 0x0304, 0x0305, 0xe745ecf105 and per-service hashes).
/// Reconciling a plan never deletes flows with any other cookie.
pub const COOKIE: Cookie = Cookie::own(*b"hstr");

/// The cookie for fallback flows, which stay installed when the agent is not running.
pub const FALLBACK_COOKIE: Cookie = Cookie::own(*b"fall");

/// The cookie for flows that override the fallback flows. These are owned by the steering lease.
pub const OVERRIDE_COOKIE: Cookie = Cookie::own(*b"ovrd");

/// The default cookie for ovnkube-node's flows.
pub const MANAGER_COOKIE: Cookie = OVNKUBE_COOKIE;

/// The cookie for flows that ovnkube-node installs during startup to drop gratuitous ARP from the
/// routers. On OpenShift, they drop all ARP requests from the routers.
pub const STARTUP_COOKIE: Cookie = Cookie(0x0305);

/// The fixed cookies that ovnkube-node uses on external bridges. In order, they cover default
/// flows, path MTU discovery, gratuitous ARP and services with a local traffic policy. Other
/// services use a hash as their cookie.
pub(super) const MANAGER_COOKIES: [Cookie; 4] = [
    MANAGER_COOKIE,
    Cookie(0x0304),
    STARTUP_COOKIE,
    Cookie(0xe7_45ec_f105),
];
