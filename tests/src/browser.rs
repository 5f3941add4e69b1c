//! A minimal browser driver for tests. Controls headless Chromium over a pipe using the Chrome
//! DevTools protocol.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, ChildStdout, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::lab::Namespace;

/// Chromium reads commands from fd 3 and writes responses to fd 4. The sandbox must be disabled for
/// it to run as root.
const LAUNCH_COMMAND: &str = "exec chromium-headless-shell --no-sandbox --no-zygote --disable-gpu \
    --disable-background-networking --remote-debugging-pipe about:blank 3<&0 4>&1 >&2";

/// A browser with one tab.
#[derive(Debug)]
pub struct Browser {
    child: Child,
    commands: ChildStdin,
    responses: BufReader<ChildStdout>,
    /// The ID of the tab's debugging session, once attached.
    session: Option<Value>,
    last_command_id: u64,
}

impl Browser {
    /// Starts Chromium in a network namespace, and opens a page there.
    ///
    /// # Errors
    /// If Chromium does not start. `cargo xtask setup` fetches it.
    pub fn open(netns: &Namespace, url: &str) -> Result<Self> {
        let mut child = netns
            .command("sh")
            .args(["-c", LAUNCH_COMMAND])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start Chromium")?;
        let mut browser = Self {
            commands: child.stdin.take().context("no pipe to Chromium")?,
            responses: BufReader::new(child.stdout.take().context("no pipe from Chromium")?),
            child,
            session: None,
            last_command_id: 0,
        };

        let tab = browser.call("Target.createTarget", &json!({"url": url}))?;
        let attach_request = json!({"targetId": tab["targetId"], "flatten": true});
        let mut attachment = browser.call("Target.attachToTarget", &attach_request)?;
        browser.session = Some(attachment["sessionId"].take());
        Ok(browser)
    }

    /// Sets the size of the window, in CSS pixels.
    ///
    /// # Errors
    /// If Chromium has exited.
    pub fn resize(&mut self, width: u32, height: u32) -> Result<()> {
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &size)?;
        Ok(())
    }

    /// Evaluates a JavaScript expression on the page and returns its value.
    ///
    /// # Errors
    /// If the expression throws or Chromium has exited.
    pub fn evaluate(&mut self, expression: &str) -> Result<Value> {
        let parameters = json!({"expression": expression, "returnByValue": true});
        let mut result = self.call("Runtime.evaluate", &parameters)?;
        ensure!(
            result["exceptionDetails"].is_null(),
            "`{expression}` threw an exception: {result}"
        );
        Ok(result["result"]["value"].take())
    }

    /// Captures the full page as a base64-encoded PNG.
    ///
    /// # Errors
    /// If Chromium has exited.
    pub fn screenshot(&mut self) -> Result<String> {
        let picture = self.call(
            "Page.captureScreenshot",
            &json!({"captureBeyondViewport": true}),
        )?;
        Ok(picture["data"]
            .as_str()
            .context("Chromium returned no screenshot data")?
            .to_owned())
    }

    fn call(&mut self, method: &str, parameters: &Value) -> Result<Value> {
        self.last_command_id += 1;
        let mut command =
            json!({"id": self.last_command_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        write!(self.commands, "{command}\0").context("Chromium has exited")?;

        // Messages are NUL-terminated. Skip events until the matching response arrives.
        loop {
            let mut message = Vec::new();
            self.responses.read_until(0, &mut message)?;
            ensure!(message.pop() == Some(0), "Chromium exited during {method}");
            let mut message: Value = serde_json::from_slice(&message)?;
            if message["id"] == self.last_command_id {
                ensure!(message["error"].is_null(), "{method} failed: {message}");
                return Ok(message["result"].take());
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _already_gone = self.child.wait();
    }
}
