//! A DPU and its host. The host is behind a representor, which can be added, removed and renamed.

mod host;
mod modes;
mod representor;
mod support;
