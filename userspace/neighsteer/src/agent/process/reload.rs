//! Tells `status` whether the agent runs with the settings that its file has now, and why the last
//! reload was refused. A successful reload replaces the process, which forgets all of this.

use std::{
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use neighsteer_common::plain_file;
use neighsteer_contract::health::{Settings, SettingsState};

use crate::agent::errors::format_error_chain;

/// The largest configuration file.
pub(crate) const MAX_FILE_BYTES: u64 = 1 << 20;

/// `None` unless this process is an agent that was started from the command line.
static FILE: Mutex<Option<SettingsFile>> = Mutex::new(None);

/// The bytes of the file, or `None` if it cannot be read.
type Content = Option<Vec<u8>>;

/// Parses flags, variables and the file again, and returns whether the result is what the agent
/// runs with. So a comment, or a key that a flag overrides, is no change.
type Compare = Box<dyn Fn() -> anyhow::Result<bool> + Send>;

struct SettingsFile {
    path: PathBuf,
    compare: Compare,
    /// The content that was compared last, and the result. Parsing is too slow for each status.
    compared: Option<(Content, Result<bool, String>)>,
    /// The content for which a reload is being checked.
    reloading: Option<Content>,
    /// The content for which the last reload was refused, and the reason.
    refused: Option<(Content, String)>,
}

impl SettingsFile {
    /// Reads by path, since an editor or the kubelet replaces the file or a link to it.
    fn read(&self) -> Content {
        plain_file::read(&self.path, MAX_FILE_BYTES).ok()
    }

    fn is_applied(&mut self, content: &Content) -> Result<bool, String> {
        if let Some((compared, result)) = &self.compared
            && compared == content
        {
            return result.clone();
        }
        let result = (self.compare)().map_err(|error| format_error_chain(&*error));
        self.compared = Some((content.clone(), result.clone()));
        result
    }

    fn status(&mut self) -> (Settings<String>, Option<String>) {
        let content = self.read();
        let is_applied = self.is_applied(&content);
        let refused = self.refused.as_ref();
        let path = self.path.display();
        let (state, reason) = match is_applied {
            _ if self.reloading.is_some() => (
                SettingsState::Reloading,
                Some("the agent is reloading its settings".to_owned()),
            ),
            _ if refused.is_some_and(|(refused, _)| *refused == content) => {
                (SettingsState::Refused, None)
            }
            Ok(true) => (SettingsState::Applied, None),
            Ok(false) => (
                SettingsState::Changed,
                Some(format!(
                    "the agent has not loaded the new settings in {path}"
                )),
            ),
            Err(error) => (
                SettingsState::Invalid,
                Some(format!(
                    "the new settings are invalid, so the earlier ones apply: {error}"
                )),
            ),
        };
        // A refusal no longer matters once the file is back at the running settings.
        self.refused.take_if(|_| state == SettingsState::Applied);
        let reload_error = self.refused.as_ref().map(|(_, error)| error.clone());
        (Settings { state, reason }, reload_error)
    }
}

fn file() -> MutexGuard<'static, Option<SettingsFile>> {
    FILE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Names the agent's configuration file, which need not exist.
pub(crate) fn set_file(path: PathBuf, compare: Compare) {
    let mut settings_file = SettingsFile {
        path,
        compare,
        compared: None,
        reloading: None,
        refused: None,
    };
    // The first comparison is made now, so that it does not delay the main loop.
    settings_file.status();
    *file() = Some(settings_file);
}

pub(crate) fn record_start() {
    if let Some(file) = &mut *file() {
        file.reloading = Some(file.read());
    }
}

pub(crate) fn record_refusal(reason: String) {
    if let Some(file) = &mut *file() {
        file.refused = file.reloading.take().map(|content| (content, reason));
    }
}

/// Returns the fields `settings` and `reload_error` of the status.
pub(crate) fn status() -> (Option<Settings<String>>, Option<String>) {
    let (settings, reload_error) = file().as_mut().map(SettingsFile::status).unzip();
    (settings, reload_error.flatten())
}
