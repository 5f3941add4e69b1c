//! Additional actions that this crate can encode but that are not part of the public [`Action`]
//! enum.

use std::fmt;

use crate::{flow::Action, ids::Cookie};

/// The bit of `vlan_vid` that is set if the frame has a tag.
const TAG_PRESENT: u16 = 0x1000;

/// An action kept out of [`Action`] because adding a variant would be a breaking change.
///
/// It is stored in [`Action::Other`] as a string in ovs-ofctl syntax. Use `into` and
/// [`Self::from_action`] to convert between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraAction {
    /// Like [`Action::Flood`], but also outputs to ports with no-flood.
    All,
    /// Skips all remaining actions, including any in the flows that resubmitted the frame.
    Exit,
    /// Adds an 802.1Q tag.
    PushVlan,
    /// Sets `vlan_vid`, which includes the bit 0x1000 for a tagged frame.
    SetVlanVid(u16),
    /// Resubmits a clone of the frame to two tables, so that any changes they make are invisible to
    /// later actions.
    CloneResubmits([u8; 2]),
    /// Ties the lifetime of other flows to this one. When the last flow with this action is deleted
    /// or expires, the switch deletes all flows with the given table and cookie.
    ///
    /// This is encoded as a `learn` with `delete_learned`. It must never execute, so put
    /// [`Exit`](Self::Exit) before it.
    OwnsFlows(u8, Cookie),
}

impl ExtraAction {
    /// Returns the actions that add a VLAN tag to an untagged frame.
    #[must_use]
    pub fn tag(vlan: u16) -> [Action; 2] {
        [Self::PushVlan, Self::SetVlanVid(TAG_PRESENT | vlan)].map(Action::from)
    }

    /// Extracts the extra action stored in `action`, if any.
    #[must_use]
    pub fn from_action(action: &Action) -> Option<Self> {
        match action {
            Action::Other(text) => Self::parse(text),
            _ => None,
        }
    }

    /// Parses the [`Display`](fmt::Display) format. Returns `None` for anything else.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let between = |start: &str, end: &str| text.strip_prefix(start)?.strip_suffix(end);
        if let Some(vid) = between("set_field:", "->vlan_vid") {
            return vid.parse().ok().map(Self::SetVlanVid);
        }
        if let Some(tables) = between("clone(resubmit(,", "))") {
            let (first, second) = tables.split_once("),resubmit(,")?;
            return Some(Self::CloneResubmits([
                first.parse().ok()?,
                second.parse().ok()?,
            ]));
        }
        if let Some(owned) = between("learn(table=", ")") {
            let (table, cookie) = owned.split_once(",delete_learned,cookie=0x")?;
            let cookie = Cookie(u64::from_str_radix(cookie, 16).ok()?);
            return Some(Self::OwnsFlows(table.parse().ok()?, cookie));
        }
        [Self::All, Self::Exit, Self::PushVlan]
            .into_iter()
            .find(|action| action.to_string() == text)
    }
}

impl fmt::Display for ExtraAction {
    /// Writes the action as ovs-ofctl prints it for OpenFlow 1.3.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("ALL"),
            Self::Exit => f.write_str("exit"),
            Self::PushVlan => f.write_str("push_vlan:0x8100"),
            Self::SetVlanVid(vid) => write!(f, "set_field:{vid}->vlan_vid"),
            Self::CloneResubmits([first, second]) => {
                write!(f, "clone(resubmit(,{first}),resubmit(,{second}))")
            }
            Self::OwnsFlows(table, cookie) => {
                write!(f, "learn(table={table},delete_learned,cookie={cookie})")
            }
        }
    }
}

impl From<ExtraAction> for Action {
    fn from(action: ExtraAction) -> Self {
        Self::Other(action.to_string().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_actions_round_trip_through_action() {
        for extra in [
            ExtraAction::All,
            ExtraAction::Exit,
            ExtraAction::PushVlan,
            ExtraAction::SetVlanVid(0x1fff),
            ExtraAction::CloneResubmits([0, 254]),
            ExtraAction::OwnsFlows(0, Cookie(7)),
        ] {
            assert_eq!(ExtraAction::from_action(&extra.into()), Some(extra));
        }
        assert_eq!(ExtraAction::from_action(&Action::Flood), None);
        assert_eq!(
            ExtraAction::from_action(&Action::Other("group:1".into())),
            None
        );
    }
}
