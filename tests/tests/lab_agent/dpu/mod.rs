//! A DPU and its host: the host is behind a representor, which comes, goes and gets other names.

mod host;
mod modes;
mod representor;
mod support;
