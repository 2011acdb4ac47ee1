//! Chromium on a host of the lab, driven by WebDriver. It ends with the lab.

use serde_json::{Value, json};
use weft_tests::{Host, Lab, TIMEOUT, eventually};

use crate::observe::shows;

/// Chromium needs `--no-sandbox` as root.
const FLAGS: &str = "--headless --no-sandbox --disable-gpu --no-first-run --no-proxy-server \
    --disable-background-networking --disable-component-update --window-size=1280,900";

pub struct Browser<'a> {
    host: &'a Host,
    session: String,
}

impl<'a> Browser<'a> {
    pub fn start(lab: &Lab, host: &'a Host) -> Self {
        host.run(&["chromedriver", "--version"]).ok();
        let dir = lab.dir().display();
        host.sh(&format!("HOME={dir} TMPDIR={dir} chromedriver --port=9515 >/dev/null 2>&1 &"))
            .ok();
        let options = json!({"goog:chromeOptions": {"args": Vec::from_iter(FLAGS.split(' '))}});
        let mut browser = Self { host, session: String::new() };
        let started = eventually("the browser starts", TIMEOUT * 2, || {
            browser.post("", &json!({"capabilities": {"alwaysMatch": options}}))
        });
        browser.session = format!("/{}/", started["sessionId"].as_str().expect("an ID"));
        browser
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let url = format!("http://127.0.0.1:9515/session{}{path}", self.session);
        let output = self.host.run(&[
            "curl",
            "-s",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-d",
            &body.to_string(),
            &url,
        ]);
        output.text().map(|_| output.json()["value"].take())
    }

    pub fn open(&self, url: &str) {
        self.post("url", &json!({"url": url})).expect("the page loads");
    }

    pub fn script(&self, expression: &str) -> Value {
        let script = json!({"script": format!("return {expression}"), "args": []});
        self.post("execute/sync", &script).expect("the script runs")
    }

    pub fn shows(&self, words: &[&str]) {
        shows(words, || self.script("document.body.innerText").as_str().unwrap_or("").to_owned());
    }

    pub fn click(&self, link: &str) {
        self.act("link text", link, "click", &json!({}));
    }

    pub fn fill(&self, selector: &str, text: &str) {
        self.act("css selector", selector, "value", &json!({"text": text}));
    }

    fn act(&self, using: &str, element: &str, action: &str, body: &Value) {
        eventually(&format!("the page has {element}"), TIMEOUT, || {
            let found = self.post("element", &json!({"using": using, "value": element}))?;
            let id = found.as_object().and_then(|it| it.values().next()?.as_str()).unwrap_or("");
            self.post(&format!("element/{id}/{action}"), body)
        });
    }

    /// Returns the warnings and errors in the console, which include blocked outside resources.
    pub fn errors(&self) -> Value {
        self.post("se/log", &json!({"type": "browser"})).expect("the driver keeps a log")
    }
}
