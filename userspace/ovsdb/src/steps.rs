//! Tells the user of the crate that reading goes on: see [`Options::on_step`](super::Options::on_step).

use serde::Deserialize;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Steps(pub(crate) fn(usize));

impl Default for Steps {
    fn default() -> Self {
        Self(|_| {})
    }
}

impl Steps {
    pub(crate) fn begin(self, bytes: usize) {
        self.0(bytes);
    }

    /// Reads JSON, as one step.
    pub(crate) fn parse<'a, T: Deserialize<'a>>(self, json: &'a [u8]) -> serde_json::Result<T> {
        self.begin(json.len());
        serde_json::from_slice(json)
    }
}
