//! A real browser, driven through chromedriver: Debian's `chromium`, if the machine has it.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use hyper::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::cluster::free_address;
use super::eventually;
use super::namespace::not_run;

/// Nothing that a browser does for itself: its requests are checked.
const ARGUMENTS: [&str; 9] = [
    "--headless=new",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--window-size=1100,1200",
];

/// One window. The browser ends when this is dropped.
pub struct Browser {
    driver: Child,
    client: Client,
    session: String,
    _files: tempfile::TempDir,
}

impl Browser {
    /// `None` if the machine has no such browser.
    pub async fn start() -> Option<Self> {
        let address = free_address();
        let files = tempfile::tempdir().expect("a temporary directory");
        let driver = Command::new("chromedriver")
            .arg(format!("--port={}", address.port()))
            .process_group(0)
            .env("TMPDIR", files.path())
            .env("HOME", files.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let Ok(driver) = driver else {
            not_run("a test in a browser", "needs chromedriver");
            return None;
        };
        let mut browser = Self {
            driver,
            client: Client::new(address),
            session: String::new(),
            _files: files,
        };
        let mut arguments = ARGUMENTS.to_vec();
        if rustix::process::geteuid().is_root() {
            // Chromium does not start as root otherwise.
            arguments.push("--no-sandbox");
        }
        let wanted = json!({"capabilities": {"alwaysMatch": {
            "browserName": "chrome",
            "goog:chromeOptions": {"args": arguments},
            "goog:loggingPrefs": {"browser": "ALL", "performance": "ALL"},
        }}});
        let made = eventually("a browser starts", async || {
            browser
                .client
                .request(Method::POST, "/session", wanted.to_string())
                .await
                .ok()
        })
        .await;
        let made: Value = serde_json::from_slice(&made.body).expect("JSON");
        let Some(session) = made["value"]["sessionId"].as_str() else {
            not_run(
                "a test in a browser",
                &format!("needs chromium: {}", made["value"]["message"]),
            );
            return None;
        };
        session.clone_into(&mut browser.session);
        Some(browser)
    }

    async fn ask(&mut self, path: &str, body: Value) -> Value {
        let answer = self.try_ask(path, &body).await;
        answer.unwrap_or_else(|error| panic!("{path} {body}: {error}"))
    }

    async fn try_ask(&mut self, path: &str, body: &Value) -> Result<Value, Value> {
        let path = format!("/session/{}/{path}", self.session);
        let answer = self
            .client
            .request(Method::POST, &path, body.to_string())
            .await
            .expect("the driver answers");
        let answer: Value = serde_json::from_slice(&answer.body).expect("JSON");
        if answer["value"]["error"].is_null() {
            Ok(answer["value"].clone())
        } else {
            Err(answer)
        }
    }

    pub async fn open(&mut self, url: &str) {
        self.ask("url", json!({ "url": url })).await;
    }

    /// The value of a JavaScript expression on the page.
    pub async fn value(&mut self, expression: &str) -> Value {
        self.ask(
            "execute/sync",
            json!({"script": format!("return {expression}"), "args": []}),
        )
        .await
    }

    /// Clicks on the first element that this selector finds.
    pub async fn press(&mut self, selector: &str) {
        self.on_element(selector, "click", json!({})).await;
    }

    /// Types into it.
    pub async fn write(&mut self, selector: &str, text: &str) {
        self.on_element(selector, "value", json!({ "text": text })).await;
    }

    /// Waits until a person could do it: the element may not be there yet, or be hidden.
    async fn on_element(&mut self, selector: &str, action: &str, body: Value) {
        eventually(&format!("{selector} can be used"), async || {
            let found = self
                .try_ask("element", &json!({"using": "css selector", "value": selector}))
                .await
                .ok()?;
            let element = found.as_object()?.values().next()?.as_str()?;
            self.try_ask(&format!("element/{element}/{action}"), &body).await.ok()
        })
        .await;
    }

    /// Waits until the expression is true. It may fail while the browser goes to another page.
    pub async fn until(&mut self, expression: &str) {
        let script = json!({"script": format!("return Boolean({expression})"), "args": []});
        eventually(&format!("in the browser: {expression}"), async || {
            (self.try_ask("execute/sync", &script).await.ok()? == true).then_some(())
        })
        .await;
    }

    /// Waits until this text is visible in the element.
    pub async fn shows(&mut self, selector: &str, text: &str) {
        self.until(&format!(
            "document.querySelector({selector:?}).innerText.includes({text:?})"
        ))
        .await;
    }

    /// The addresses that the browser has asked, and what pages have complained of.
    pub async fn records(&mut self) -> (Vec<String>, Vec<String>) {
        let mut texts = Vec::new();
        for kind in ["performance", "browser"] {
            let entries = self.ask("se/log", json!({ "type": kind })).await;
            let entries = entries.as_array().cloned().unwrap_or_default();
            let text = |entry: &Value| entry["message"].as_str().unwrap_or_default().to_owned();
            texts.push(entries.iter().map(text).collect::<Vec<_>>());
        }
        let complaints = texts.pop().unwrap_or_default();
        let asked = texts.pop().unwrap_or_default().into_iter().filter_map(|text| {
            let event: Value = serde_json::from_str(&text).ok()?;
            let message = &event["message"];
            let url = message["params"]["request"]["url"].as_str()?;
            (message["method"] == "Network.requestWillBeSent").then(|| url.to_owned())
        });
        (asked.collect(), complaints)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The browser outlives its driver, so their whole process group is ended.
        let id = rustix::process::Pid::from_child(&self.driver);
        let _ = rustix::process::kill_process_group(id, rustix::process::Signal::KILL);
        drop(self.driver.wait());
    }
}
