//! Actions that can be sent to a bridge, but have no variant in the released [`Action`].

use std::fmt;

use crate::{Action, Cookie};

/// An action without a variant in [`Action`], which cannot get one without breaking its users' `match`.
///
/// [`Action::Other`] carries it in the syntax of ovs-ofctl. Convert with `into` and [`of`](Self::of).
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraAction {
    /// Like [`Action::Flood`], but also outputs to ports with no-flood.
    All,
    /// Skips all further actions, also those of the flows that have resubmitted the frame.
    Exit,
    /// Adds an 802.1Q tag.
    PushVlan,
    /// Sets `vlan_vid`, which includes the bit 0x1000 for a tagged frame.
    SetVlanVid(u16),
    /// Resubmits a copy of the frame to two tables, so that later actions do not see what these change.
    CloneResubmits([u8; 2]),
    /// Makes the switch delete a table's flows with this cookie when the last flow with this action is deleted or
    /// expires. It is a `learn` with `delete_learned`, which must not run: put [`Exit`](Self::Exit) before it.
    Owns(u8, Cookie),
}

impl ExtraAction {
    /// The actions that tag an untagged frame.
    #[must_use]
    pub fn tag(vlan: u16) -> [Action; 2] {
        [Self::PushVlan, Self::SetVlanVid(0x1000 | vlan)].map(Action::from)
    }

    /// The extra action that an action carries, if any.
    #[must_use]
    pub fn of(action: &Action) -> Option<Self> {
        match action {
            Action::Other(text) => Self::parse(text),
            _ => None,
        }
    }

    /// Parses the text that [`Display`](fmt::Display) writes; `None` for any other.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let between = |start, end| text.strip_prefix::<&str>(start)?.strip_suffix::<&str>(end);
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
            return Some(Self::Owns(table.parse().ok()?, cookie));
        }
        let mut plain = [Self::All, Self::Exit, Self::PushVlan].into_iter();
        plain.find(|action| action.to_string() == text)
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
            Self::Owns(table, cookie) => {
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
    fn an_action_gives_back_the_extra_action_that_it_carries() {
        for extra in [
            ExtraAction::All,
            ExtraAction::Exit,
            ExtraAction::PushVlan,
            ExtraAction::SetVlanVid(0x1fff),
            ExtraAction::CloneResubmits([0, 254]),
            ExtraAction::Owns(0, Cookie(7)),
        ] {
            assert_eq!(ExtraAction::of(&extra.into()), Some(extra));
        }
        assert_eq!(ExtraAction::of(&Action::Flood), None);
        assert_eq!(ExtraAction::of(&Action::Other("group:1".into())), None);
    }
}
