//! Headless Chromium, driven by the DevTools protocol over a pipe.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::server::find_in_path;
use super::spawn::spawn;
use super::tool::required;
use super::{Directory, wait_until};

/// Time allowed for a reply or a page condition.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Terminates each message.
const DELIMITER: u8 = 0;
/// A shell command that starts Chromium with stdin and stdout moved to file descriptors 3 and 4, where it expects the
/// DevTools pipe.
const START: &str = "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>/dev/null";

/// A browser with a single page.
pub struct Browser {
    child: Child,
    input: ChildStdin,
    messages: Receiver<Value>,
    /// The page's DevTools session ID.
    session: String,
    count: u64,
    console_errors: Vec<String>,
    _profile: Directory,
}

impl Browser {
    /// Starts a browser with a blank page.
    ///
    /// # Panics
    /// If it is missing or fails to start.
    pub fn start() -> Browser {
        let program = required(find_in_path("chromium"), "chromium");
        let profile = Directory::new();
        let mut command = Command::new("sh");
        command
            .args(["-c", START])
            .arg(program)
            // Chromium's sandbox does not work as root, and it loads only our own pages.
            .args(["--headless", "--no-sandbox", "--disable-gpu"])
            .args(["--disable-dev-shm-usage", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-extensions"])
            // Chromium refuses this port, which is in the range of the tests.
            .arg("--explicitly-allowed-ports=10080")
            .arg("--remote-debugging-pipe")
            .arg(format!("--user-data-dir={}", profile.path("").display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = spawn(command, None).expect("start the browser");
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let mut browser = Browser {
            child,
            input: input.expect("stdin is piped"),
            messages: listen(output.expect("stdout is piped")),
            session: String::new(),
            count: 0,
            console_errors: Vec::new(),
            _profile: profile,
        };
        let page = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let target = json!({"targetId": page["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", target);
        let session = session["sessionId"].as_str().expect("a page has a session");
        browser.session = session.to_owned();
        for domain in ["Page", "Runtime", "Log"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Navigates to `url` and waits for it to load.
    #[track_caller]
    pub fn visit(&mut self, url: &str) {
        let navigation = self.call("Page.navigate", json!({"url": url}));
        assert_eq!(navigation["errorText"], Value::Null, "{url}");
        // Later conditions may refer to elements that exist only after loading.
        self.wait_until("location.protocol !== 'about:' && document.readyState === 'complete'");
    }

    /// Accepts the certificates of a test's CA.
    #[track_caller]
    pub fn accept_any_certificate(&mut self) {
        self.call(
            "Security.setIgnoreCertificateErrors",
            json!({"ignore": true}),
        );
    }

    /// Sets the viewport width in CSS pixels.
    #[track_caller]
    pub fn resize(&mut self, width: u32) {
        let size =
            json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Selects the `light` or `dark` colour scheme.
    #[track_caller]
    pub fn set_color_scheme(&mut self, scheme: &str) {
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", features);
    }

    /// Evaluates a JavaScript expression in the page.
    #[track_caller]
    pub fn value(&mut self, expression: &str) -> Value {
        let run = json!({"expression": expression, "returnByValue": true});
        let mut run = self.call("Runtime.evaluate", run);
        assert_eq!(run["exceptionDetails"], Value::Null, "{expression}");
        run["result"]["value"].take()
    }

    /// Waits until a JavaScript condition holds.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn wait_until(&mut self, condition: &str) {
        let holds = wait_until(TIMEOUT, || self.value(condition) == Value::Bool(true));
        let text = self.value("document.body.innerText");
        assert!(holds, "{condition}\n{text}");
    }

    /// Returns the console errors logged since the last call.
    pub fn console_errors(&mut self) -> Vec<String> {
        // A round trip flushes earlier events.
        self.value("0");
        std::mem::take(&mut self.console_errors)
    }

    #[track_caller]
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.count += 1;
        let mut message = json!({"id": self.count, "method": method, "params": params});
        if !self.session.is_empty() {
            message["sessionId"] = self.session.clone().into();
        }
        let mut bytes = message.to_string().into_bytes();
        bytes.push(DELIMITER);
        self.input
            .write_all(&bytes)
            .expect("write to the browser's pipe");
        loop {
            let reply = self.messages.recv_timeout(TIMEOUT);
            let mut reply = reply.unwrap_or_else(|error| panic!("{method}: {error}"));
            if reply["id"] == self.count {
                assert_eq!(reply["error"], Value::Null, "{method}");
                return reply["result"].take();
            }
            self.handle_event(&reply);
        }
    }

    fn handle_event(&mut self, event: &Value) {
        let params = &event["params"];
        let is_bad = match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Log.entryAdded") => params["entry"]["level"] == "error",
            Some("Runtime.consoleAPICalled") => params["type"] == "error",
            _ => false,
        };
        if is_bad {
            self.console_errors.push(params.to_string());
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // It may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn listen(output: ChildStdout) -> Receiver<Value> {
    let (to, messages) = channel();
    thread::spawn(move || {
        let mut output = BufReader::new(output);
        let mut message = Vec::new();
        while output
            .read_until(DELIMITER, &mut message)
            .is_ok_and(|count| count > 0)
        {
            message.pop();
            let Ok(value) = serde_json::from_slice(&message) else {
                return;
            };
            if to.send(value).is_err() {
                return;
            }
            message.clear();
        }
    });
    messages
}
