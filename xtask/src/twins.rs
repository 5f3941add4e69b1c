//! `twins`: build, and hand over to the lab's own binary.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use anyhow::anyhow;

use crate::{exec, lab, workspace::Workspace};

/// Runs the histories; returns only with an error.
pub(crate) fn run(workspace: &Workspace, arguments: &[OsString]) -> anyhow::Result<ExitCode> {
    // Histories mostly wait: an optimised build would not end them sooner.
    lab::build(workspace, "dev", lab::LAB)?;
    lab::fetch_chosen(workspace, arguments)?;
    let mut twins = Command::new(workspace.target.join("debug").join(lab::LAB));
    twins.arg("twins").args(arguments);
    // In this process's place: the terminal's signals are for the labs, which clean up after themselves.
    Err(anyhow!(twins.exec()).context(format!("cannot run {}", exec::shown(&twins))))
}
