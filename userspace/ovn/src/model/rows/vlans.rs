//! Models how the `NORMAL` action adds, strips and filters VLAN tags on a port. See
//! ovs-vswitchd.conf.db(5).

use neighsteer_ovsdb::value::{Atom, Datum, Row};

/// A port's `vlan_mode`, `tag` and `trunks` settings. VLAN 0 represents untagged frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortVlans {
    mode: Mode,
    tag: u16,
    /// The VLANs that the port trunks; empty means all.
    trunks: Vec<u16>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Trunk,
    Access,
    NativeTagged,
    NativeUntagged,
    /// `dot1q-tunnel`, or a mode added in a later release.
    Other,
}

impl PortVlans {
    pub(super) fn from_row(row: &Row) -> Self {
        let to_vlan_id = |number: i64| u16::try_from(number).ok();
        let tag = row
            .optional_integer("tag")
            .ok()
            .flatten()
            .and_then(to_vlan_id);
        let mode = row.optional_string("vlan_mode").ok().flatten();
        let mode = match mode.as_deref() {
            None if tag.is_some() => Mode::Access,
            None | Some("trunk") => Mode::Trunk,
            Some("access") => Mode::Access,
            Some("native-tagged") => Mode::NativeTagged,
            Some("native-untagged") => Mode::NativeUntagged,
            Some(_) => Mode::Other,
        };
        let trunks = match row.get("trunks") {
            Some(Datum::Set(atoms)) => atoms.as_slice(),
            Some(Datum::Scalar(atom)) => std::slice::from_ref(atom),
            _ => &[],
        };
        let trunks = trunks.iter().filter_map(|atom| match atom {
            Atom::Integer(number) => to_vlan_id(*number),
            _ => None,
        });
        Self {
            mode,
            tag: tag.unwrap_or_default(),
            trunks: trunks.collect(),
        }
    }

    /// Returns the VLAN assigned to an incoming frame with `tag`, or `None` if the frame is dropped
    /// or the mode is unsupported.
    pub(crate) fn ingress_vlan(&self, tag: u16) -> Option<u16> {
        let vlan = match (self.mode, tag) {
            (Mode::Access | Mode::NativeTagged | Mode::NativeUntagged, 0) => self.tag,
            (Mode::Access, _) => return None,
            _ => tag,
        };
        if self.carries(vlan) { Some(vlan) } else { None }
    }

    /// Returns the tag applied to an outgoing frame on `vlan`, or `None` if the port doesn't carry
    /// that VLAN or the mode is unsupported.
    pub(crate) fn egress_tag(&self, vlan: u16) -> Option<u16> {
        let is_untagged =
            matches!(self.mode, Mode::Access | Mode::NativeUntagged) && vlan == self.tag;
        if self.carries(vlan) {
            Some(if is_untagged { 0 } else { vlan })
        } else {
            None
        }
    }

    fn carries(&self, vlan: u16) -> bool {
        let is_trunked = self.trunks.is_empty() || self.trunks.contains(&vlan);
        match self.mode {
            Mode::Trunk => is_trunked,
            Mode::Access => vlan == self.tag,
            Mode::NativeTagged | Mode::NativeUntagged => vlan == self.tag || is_trunked,
            Mode::Other => false,
        }
    }
}
