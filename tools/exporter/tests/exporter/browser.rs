// SPDX-License-Identifier: GPL-2.0-only
//! Headless Chromium, driven through chromedriver.

use std::io::BufRead;
use std::io::BufReader;
use std::os::unix::process::CommandExt;
use std::process::Command;

use base64::prelude::*;
use nix::sys::signal::Signal;
use nix::sys::signal::killpg;
use serde_json::Value;
use serde_json::json;

use crate::support::Server;
use crate::support::until;

pub(crate) struct Browser {
    driver: Server,
    session: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("TMPDIR", profile.path());
        let mut browser = Self {
            driver: Server::start(command.process_group(0), "successfully on port "),
            session: "/session".to_owned(),
            _profile: profile,
        };
        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-background-networking",
            "--disable-component-update",
            "--hide-scrollbars",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ];
        args.extend(nix::unistd::geteuid().is_root().then_some("--no-sandbox"));
        let options = json!({"goog:chromeOptions": {"args": args}});
        let session = browser.post("", json!({"capabilities": {"alwaysMatch": options}}));
        browser.session += &format!("/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    fn post(&self, path: &str, body: Value) -> Value {
        let (session, length) = (&self.session, body.to_string().len());
        let head = format!("POST {session}{path} HTTP/1.1\r\nHost: localhost");
        let request = format!("{head}\r\nContent-Length: {length}\r\n\r\n{body}");
        let mut reply = BufReader::new(self.driver.send(&request));
        (&mut reply)
            .lines()
            .find(|it| it.as_ref().unwrap().is_empty());
        let mut values = serde_json::Deserializer::from_reader(reply).into_iter::<Value>();
        let value = values.next().unwrap().unwrap()["value"].take();
        assert!(value["error"].is_null(), "{value}");
        value
    }

    fn devtools(&self, command: &str, params: Value) -> Value {
        self.post(
            "/goog/cdp/execute",
            json!({"cmd": command, "params": params}),
        )
    }

    pub(crate) fn open(&self, server: &Server) {
        self.post(
            "/url",
            json!({"url": format!("http://127.0.0.1:{}/", server.port)}),
        );
    }

    pub(crate) fn eval(&self, expression: &str) -> Value {
        let script = format!("return {expression}");
        self.post("/execute/sync", json!({"script": script, "args": []}))
    }

    pub(crate) fn count(&self, selector: &str) -> Value {
        self.eval(&format!("document.querySelectorAll('{selector}').length"))
    }

    /// Waits until an element is visible and has this text.
    #[track_caller]
    pub(crate) fn wait(&self, selector: &str, text: &str) {
        let element = format!("document.querySelector('{selector}')");
        let script = format!("{element}?.checkVisibility() ? {element}.textContent : ''");
        let read = || self.eval(&script).as_str().unwrap().to_owned();
        until(read, |it| it.contains(text));
    }

    /// Script errors, failed requests and policy violations since the last call.
    pub(crate) fn errors(&self) -> Value {
        self.post("/se/log", json!({"type": "browser"}))
    }

    /// Saves `target/tmp/page-NAME.png`, and checks that nothing needs horizontal scrolling.
    pub(crate) fn check_layout(&self, name: &str, width: u32, scheme: &str) {
        let size = json!({"width": width, "height": 400, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", size);
        let media = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.devtools("Emulation.setEmulatedMedia", media);
        let shot = self.devtools(
            "Page.captureScreenshot",
            json!({"captureBeyondViewport": true}),
        );
        let png = BASE64_STANDARD.decode(shot["data"].as_str().unwrap());
        let path = format!("{}/page-{name}.png", env!("CARGO_TARGET_TMPDIR"));
        std::fs::write(&path, png.unwrap()).unwrap();
        let wide = "[...document.querySelectorAll('html, section')]
            .filter(it => it.scrollWidth > it.clientWidth).map(it => it.id)";
        assert_eq!(self.eval(wide), json!([]), "see {path}");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = killpg(self.driver.pid(), Signal::SIGKILL);
    }
}
