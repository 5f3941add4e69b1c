//! What a bridge that switches by `NORMAL` does with the VLAN tags of a port (ovs-vswitchd.conf.db(5)).

use crate::ovsdb::{Atom, Datum, Row};

/// `vlan_mode`, `tag` and `trunks` of a Port. VLAN 0 stands for frames without a tag.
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
    /// `dot1q-tunnel`, or a mode of a newer release.
    Other,
}

impl PortVlans {
    pub(super) fn read(row: &Row) -> Self {
        let id = |number: i64| u16::try_from(number).ok();
        let tag = row.optional_integer("tag").ok().flatten().and_then(id);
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
            Atom::Integer(number) => id(*number),
            _ => None,
        });
        Self {
            mode,
            tag: tag.unwrap_or_default(),
            trunks: trunks.collect(),
        }
    }

    /// The VLAN of a frame that comes in with this tag; `None` if it is dropped, or the mode is not understood.
    pub(crate) fn vlan_of(&self, tag: u16) -> Option<u16> {
        let vlan = match (self.mode, tag) {
            (Mode::Access | Mode::NativeTagged | Mode::NativeUntagged, 0) => self.tag,
            (Mode::Access, _) => return None,
            _ => tag,
        };
        if self.carries(vlan) { Some(vlan) } else { None }
    }

    /// The tag with which a frame of this VLAN leaves the port; `None` if the port does not carry
    /// the VLAN, or the mode is not understood.
    pub(crate) fn tag_of(&self, vlan: u16) -> Option<u16> {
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
