//! A real browser without a window, which tests control with the DevTools protocol over two pipes.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::common::{Folder, Spawned};

/// The program names of browsers that support the DevTools protocol.
const BROWSERS: [&str; 4] =
    ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];

/// A name under which the browser finds loopback. A page under such a name lacks what browsers keep for HTTPS and localhost.
pub const HOST: &str = "explorer.test";

/// A browser with a single page.
pub struct Browser {
    _process: Spawned,
    commands: File,
    answers: BufReader<File>,
    pub session: Option<String>,
    asked: u64,
    /// The errors that the page has reported.
    errors: Vec<String>,
    /// The addresses from which the page has loaded something.
    pub fetched: Vec<String>,
    axe: String,
    _folder: Folder,
}

/// Returns the name of an installed browser, and the source text of axe-core. The environment variable `SYNOD_AXE`
/// names the file with axe-core. Without this variable, the browser tests are skipped.
fn installed() -> Option<(&'static str, String)> {
    let Some(axe) = std::env::var_os("SYNOD_AXE") else {
        eprintln!(
            "left out: SYNOD_AXE is not set; `.ci/release explorer` runs the tests in a browser"
        );
        return None;
    };
    let runs = |name: &&str| Command::new(name).arg("--version").output().is_ok();
    let browser = BROWSERS.into_iter().find(runs).expect("a browser; install chromium");
    Some((browser, fs::read_to_string(axe).unwrap()))
}

impl Browser {
    /// Opens an empty page in a window of this size. Returns `None` if the browser tests are skipped.
    pub fn open(name: &str, (width, height): (u32, u32)) -> Option<Self> {
        let (program, axe) = installed()?;
        let folder = Folder::new(name);
        let pipes = ["commands", "answers"].map(|pipe| folder.join(pipe));
        assert!(Command::new("mkfifo").args(&pipes).status().unwrap().success());
        // The browser reads commands from file descriptor 3, and writes answers to file descriptor 4.
        let script = r#"exec "$0" "$@" 3<commands 4>answers"#;
        let mut command = Command::new("sh");
        command
            .args(["-c", script, program, "--headless", "--remote-debugging-pipe", "--no-sandbox"])
            .args(["--disable-gpu", "--no-first-run", "--disable-dev-shm-usage"])
            .args(["--no-proxy-server", &format!("--host-resolver-rules=MAP {HOST} 127.0.0.1")])
            .arg(format!("--user-data-dir={}", folder.join("profile").display()))
            .current_dir(&*folder)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let browser = Spawned::new(&mut command);
        let commands = OpenOptions::new().write(true).open(&pipes[0]).unwrap();
        let answers = BufReader::new(File::open(&pipes[1]).unwrap());
        let (errors, fetched) = (Vec::new(), Vec::new());
        let mut page = Browser {
            _process: browser,
            commands,
            answers,
            session: None,
            asked: 0,
            errors,
            fetched,
            axe,
            _folder: folder,
        };
        let target = page.ask("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let attached = page.ask("Target.attachToTarget", attach);
        page.session = attached["sessionId"].as_str().map(str::to_owned);
        for domain in ["Runtime", "Network", "Page", "Log"] {
            page.ask(&format!("{domain}.enable"), json!({}));
        }
        // A browser's window cannot be as narrow as a telephone.
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        page.ask("Emulation.setDeviceMetricsOverride", size);
        Some(page)
    }

    /// Sends a command to the browser, and returns the result. Also records the events that arrive before the result.
    pub fn ask(&mut self, method: &str, params: Value) -> Value {
        self.asked += 1;
        let mut command = json!({ "id": self.asked, "method": method, "params": params });
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut bytes = Vec::new();
            self.answers.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "the browser has gone");
            let message: Value = serde_json::from_slice(&bytes).unwrap();
            if message["id"] == self.asked {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
            self.note(&message);
        }
    }

    fn note(&mut self, event: &Value) {
        let params = &event["params"];
        match event["method"].as_str().unwrap_or_default() {
            "Runtime.exceptionThrown" => self.errors.push(params["exceptionDetails"].to_string()),
            "Runtime.consoleAPICalled" => self.errors.push(params["args"].to_string()),
            "Log.entryAdded" if params["entry"]["level"] == "error" => {
                self.errors.push(params["entry"].to_string());
            }
            "Network.requestWillBeSent" => {
                self.fetched.push(params["request"]["url"].as_str().unwrap().to_owned());
            }
            _ => {}
        }
    }

    pub fn go(&mut self, url: &str) {
        self.ask("Page.navigate", json!({ "url": "about:blank" }));
        self.ask("Page.navigate", json!({ "url": url }));
    }

    /// Evaluates a JavaScript expression, and returns its value. If the value is a promise, waits for its result.
    pub fn eval(&mut self, expression: &str) -> Value {
        let params =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let result = self.ask("Runtime.evaluate", params);
        assert!(result["exceptionDetails"].is_null(), "{expression}: {result}");
        result["result"]["value"].clone()
    }

    /// Waits until a JavaScript expression is true, for at most two minutes.
    pub fn wait(&mut self, expression: &str) {
        let look = format!(
            "new Promise((done) => {{ const start = Date.now(); const look = () => {{ \
             let is = false; try {{ is = Boolean({expression}); }} catch {{}} \
             if (is || Date.now() - start > 120000) done(is); else setTimeout(look, 20); }}; look(); }})"
        );
        if self.eval(&look) != true {
            let page = self.eval("document.body.innerText");
            panic!("never: {expression}\n{}\n{:?}", page.as_str().unwrap_or_default(), self.errors);
        }
    }

    pub fn press(&mut self, key: &str) {
        for kind in ["keyDown", "keyUp"] {
            let (code, text) = match key {
                "Tab" => (9, ""),
                "Enter" => (13, "\r"),
                _ => (0, ""),
            };
            let params = json!({ "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text });
            self.ask("Input.dispatchKeyEvent", params);
        }
    }

    /// Lets the user prefer something, such as `dark` as the `color-scheme`.
    pub fn prefer(&mut self, feature: &str, value: &str) {
        let features = json!([{ "name": format!("prefers-{feature}"), "value": value }]);
        self.ask("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// The axe-core rules check contrast, labels, roles and the order of elements.
    #[track_caller]
    pub fn suits_everybody(&mut self) {
        self.eval(&format!("{}; 0", self.axe));
        for scheme in ["light", "dark"] {
            self.prefer("color-scheme", scheme);
            let found = self.eval(
                "axe.run({ preload: false }).then((result) => result.violations.map((it) => \
                 `${it.id}: ${it.help} ${it.nodes.slice(0, 3).map((node) => node.html + node.failureSummary)}`))",
            );
            assert_eq!(found, json!([]), "{}, {scheme}", self.eval("location.href"));
        }
    }
}

/// The size of a typical browser window.
pub const WINDOW: (u32, u32) = (1280, 800);
pub const PHONE: (u32, u32) = (390, 844);

/// A running `synod explore`, which is killed when this value is dropped.
pub struct Explorer {
    pub program: Spawned,
    /// The link that the command has printed.
    pub link: String,
}

pub fn explore(args: &[&str]) -> Explorer {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    command.arg("explore").args(args);
    served(command)
}

/// Runs a command that serves the page, and reads the link that the command prints.
pub fn served(mut command: Command) -> Explorer {
    command.args(["--address", "127.0.0.1:0"]).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut program = Spawned::new(&mut command);
    let mut lines = BufReader::new(program.stdout.take().unwrap()).lines().map(Result::unwrap);
    let link = lines.find(|line| line.starts_with("http://")).unwrap();
    Explorer { program, link }
}

/// Clicks the element that this selector finds, as soon as there is one.
pub fn click(page: &mut Browser, selector: &str) {
    page.wait(&format!("document.querySelector({selector:?})"));
    page.eval(&format!("document.querySelector({selector:?}).click()"));
}

/// The visible text of the element that this selector finds.
pub fn text(page: &mut Browser, selector: &str) -> String {
    let text = page.eval(&format!("document.querySelector({selector:?}).innerText"));
    text.as_str().unwrap().to_owned()
}

/// Checks that the page fits a telephone, and that nothing in it scrolls by itself.
pub fn has_one_scroll_area(page: &mut Browser) {
    assert_eq!(page.eval("innerWidth"), PHONE.0);
    assert_eq!(page.eval("document.documentElement.scrollWidth <= innerWidth"), true);
    let scrolling = page.eval(
        "[...document.querySelectorAll('body, body *')].filter((it) => \
         /auto|scroll/.test(getComputedStyle(it).overflow) \
         && (it.scrollHeight > it.clientHeight || it.scrollWidth > it.clientWidth)).map((it) => it.outerHTML)",
    );
    assert_eq!(scrolling, json!([]));
}

/// True if the first element that this selector finds is wholly on the screen, and nothing hides its middle.
pub fn is_in_sight(page: &mut Browser, selector: &str) -> bool {
    page.eval(&format!(
        "{{ const it = document.querySelector({selector:?}), box = it.getBoundingClientRect(); \
         box.top >= 0 && box.bottom <= innerHeight \
         && it.contains(document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2)) }}"
    )) == true
}

pub fn has_no_errors(page: &Browser, own: &str) {
    assert_eq!(page.errors, Vec::<String>::new());
    let elsewhere = page.fetched.iter().find(|url| {
        !url.starts_with(own) && !url.starts_with("about:") && !url.starts_with("data:")
    });
    assert_eq!(elsewhere, None);
}
