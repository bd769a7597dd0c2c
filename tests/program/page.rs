//! Tests of the explorer's runs and lessons in a real browser, and of Stateright's own explorer.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;

use serde_json::{Value, json};

use crate::browser::{
    Browser, Explorer, HOST, PHONE, WINDOW, click, explore, has_no_errors, has_one_scroll_area,
    is_in_sight, served, text,
};
use crate::common::{CONFIG, Cluster, Folder, Log, Member, Spawned, err, out, synod, wait_until};

/// The CSS class of a property's verdict, such as `holds` or `violated`.
fn verdict(page: &mut Browser, property: &str) -> String {
    let found = format!("document.querySelector(`[data-property=\"{property}\"]`).className");
    page.eval(&found).as_str().unwrap().to_owned()
}

fn to_the_end(page: &mut Browser) {
    click(page, "#last");
}

#[test]
fn a_link_leads_to_the_violation_and_the_keys_lead_through_the_run() {
    let Some(mut page) = Browser::open("page-link", WINDOW) else { return };
    let mut served = Vec::new();
    for (system, mutant, property) in [
        ("dueling", "stale-accept", "one value per instance"),
        ("acceptor-crashes", "send-before-save", "one value per instance"),
        ("retry", "double-decide", "nothing is applied twice"),
    ] {
        let explorer = explore(&[system, "--mutant", mutant]);
        page.fetched.clear();
        page.go(&explorer.link);
        page.wait("document.querySelector('.player').innerText.includes('Step 0 of')");
        // A link without a step opens at the end of its run.
        page.go(&explorer.link.replace("&step=0", ""));
        page.wait("document.querySelector('.finding.bad')");
        assert_eq!(verdict(&mut page, property), "violated");
        let banner = page.eval("document.querySelector('.finding.bad').innerText");
        assert!(banner.as_str().unwrap().contains(property), "{banner}");
        let last = page.eval("document.querySelectorAll('.steps li').length - 1").as_u64().unwrap();
        assert!(last > 5);
        // One step before the end of the run, the page does not yet show the property as violated.
        page.press("ArrowLeft");
        page.wait(&format!(
            "document.querySelector('.state h2').innerText === 'After step {}'",
            last - 1
        ));
        assert_ne!(verdict(&mut page, property), "violated");
        page.press("ArrowRight");
        page.wait("document.querySelector('.finding.bad')");
        has_no_errors(&page, explorer.link.split('#').next().unwrap());
        served.push(explorer);
    }
}

/// The page lists all faults. This test tries some of them, and `model/paxos/tests/explorer.rs` tries more.
#[test]
fn the_link_of_a_fault_leads_to_its_violation() {
    let Some(mut page) = Browser::open("page-faults", WINDOW) else { return };
    let explorer = explore(&[]);
    page.go(&explorer.link);
    click(&mut page, "[href='#page=faults']");
    page.wait("document.querySelector('.cards')");
    let faults = page.eval(
        "allFaults().map((fault) => [link({ system: fault.system, fault: fault.name, find: fault.property }), fault.property])",
    );
    let faults = faults.as_array().unwrap();
    assert!(faults.len() > 40);
    for fault in faults.iter().step_by(8) {
        let (link, property) = (fault[0].as_str().unwrap(), fault[1].as_str().unwrap());
        page.go(&format!("{}{link}", explorer.link));
        page.wait("document.getElementById('notice').innerText.includes('no shorter way')");
        to_the_end(&mut page);
        assert_eq!(verdict(&mut page, property), "violated", "{link}");
    }
    has_no_errors(&page, &explorer.link);
}

#[test]
fn a_run_that_never_ends_is_played_in_a_loop() {
    let Some(mut page) = Browser::open("page-loop", WINDOW) else { return };
    let explorer = explore(&["--mutant", "deaf-primary-stays"]);
    page.go(&explorer.link.replace("&step=0", ""));
    page.wait("document.querySelector('.finding.bad')");
    assert!(text(&mut page, ".steps").contains("the loop begins"));
    page.eval("play()");
    page.wait("document.querySelector('.steps li.here.cycle') && playing");
    has_no_errors(&page, explorer.link.split('#').next().unwrap());
}

/// Clicks the first possible step whose text has all of these words.
fn take(page: &mut Browser, words: &[&str]) {
    let steps = page.eval("document.querySelectorAll('.steps li').length").as_u64().unwrap();
    let click = format!(
        "{{ const all = [...document.querySelectorAll('.next li button:first-child')]; \
         const it = all.find((button) => {words:?}.every((word) => button.textContent.includes(word))); \
         it.click(); }}"
    );
    page.eval(&click);
    page.wait(&format!("document.querySelectorAll('.steps li').length === {}", steps + 1));
}

#[test]
fn a_run_is_played_by_hand_and_the_engine_says_what_can_go_wrong() {
    let Some(mut page) = Browser::open("page-play", PHONE) else { return };
    let explorer = explore(&["acceptor-crashes"]);
    page.go(&explorer.link);
    page.wait("document.querySelector('.next')");
    take(&mut page, &["L1 → A2: Prepare"]);
    take(&mut page, &["A2 crashes"]);
    assert_eq!(page.eval("document.querySelectorAll('.crash').length"), 1);
    take(&mut page, &["A2 recovers"]);
    let offered = "document.querySelectorAll('.next li').length";
    let before = page.eval(offered).as_u64().unwrap();
    page.eval("document.querySelector('.next li button + button').click()");
    page.wait(&format!("{offered} < {before}"));
    page.eval("document.querySelector('.ask button').click()");
    page.wait(
        "document.getElementById('notice').innerText.includes('Nothing can go wrong from here')",
    );
    has_one_scroll_area(&mut page);
    has_no_errors(&page, explorer.link.split('#').next().unwrap());
}

#[test]
fn the_question_what_can_go_wrong_leads_to_a_dead_end_and_says_why() {
    let Some(mut page) = Browser::open("page-wrong", WINDOW) else { return };
    let explorer = explore(&[]);
    for (place, reason) in [
        ("vote-beyond-the-log&fault=lost-vote-stays", "the fault prevents this"),
        ("member-cut-off&fault=newest-first", "goes on from this state with copies of the actors"),
    ] {
        page.go(&format!("{}#system={place}", explorer.link));
        click(&mut page, ".ask button");
        page.wait("document.getElementById('notice').innerText.includes('no shorter way')");
        to_the_end(&mut page);
        let banner = text(&mut page, ".finding.bad");
        assert!(banner.contains(reason), "{banner}");
    }
    has_no_errors(&page, &explorer.link);
}

const ON_THEIR_WAY: &str = "[...document.querySelectorAll('.next > ul li, .flights > ul li')].map((it) => it.textContent).join()";

#[test]
fn a_lost_message_stays_lost_in_a_saved_page_and_comes_back_when_it_is_sent_again() {
    let Some(mut page) = Browser::open("page-lost", WINDOW) else { return };
    let explorer = explore(&[]);
    let accept_is_on_its_way = format!("{ON_THEIR_WAY}.includes('L1 → A1: Accept')");
    page.go(&format!("{}#system=member-cut-off", explorer.link));
    page.wait("document.querySelector('.next')");
    take(&mut page, &["Prepare"]);
    take(&mut page, &["Promise"]);
    assert_eq!(page.eval(&accept_is_on_its_way), true);
    let before = page.eval("location.href");
    click(&mut page, "[aria-label^='Lose Accept']");
    page.wait(&format!("!{accept_is_on_its_way}"));
    let saved = page.eval("savedPage()");
    let is_resent = |_| {
        take(&mut page, &["stalled"]);
        page.eval(&accept_is_on_its_way) == true
    };
    assert!((0..3).any(is_resent));
    take(&mut page, &["L1 → A1: Accept"]);

    // Links of 0.1.4 name a lost message by its number.
    page.go(&format!("{}&lost=3", before.as_str().unwrap()));
    page.wait("document.querySelector('.steps').innerText.includes('lost on its way from L1 to A1: Accept')");
    has_no_errors(&page, &explorer.link);

    let folder = Folder::new("page-lost-saved");
    let file = folder.join("run.html");
    fs::write(&file, saved.as_str().unwrap()).unwrap();
    page.go(&format!("file://{}", file.display()));
    to_the_end(&mut page);
    assert_eq!(page.eval(&accept_is_on_its_way), false);
    click(&mut page, "#back");
    assert_eq!(page.eval(&accept_is_on_its_way), true);
}

#[test]
fn a_link_is_copied_under_a_host_name() {
    let Some(mut page) = Browser::open("page-copy", WINDOW) else { return };
    let explorer = explore(&["dueling", "--allow-host", HOST]);
    let link = explorer.link.replace("127.0.0.1", HOST);
    page.go(&link);
    page.wait("document.querySelector('.next')");
    assert_eq!(page.eval("isSecureContext"), false);
    page.eval("document.getElementById('copy').focus()");
    page.press("Enter");
    page.wait("document.getElementById('notice').innerText === 'The link is copied.'");
    page.eval("document.body.appendChild(h('input', { id: 'pasted' })).focus()");
    page.ask("Input.dispatchKeyEvent", json!({ "type": "keyDown", "commands": ["paste"] }));
    page.wait(&format!("document.getElementById('pasted').value === {link:?}"));
}

/// Starts the longest search, and stops it.
fn stop_a_search(page: &mut Browser, address: &str) {
    page.go(&format!("{address}#system=two-rounds"));
    page.wait("document.querySelector('.ask button')");
    page.eval("document.querySelector('.ask button').click()");
    page.wait("document.querySelector('#notice button')");
    page.eval("document.querySelector('#notice button').click()");
    page.wait("document.getElementById('notice').innerText === 'Stopped.'");
}

fn children(id: u32) -> String {
    let list = Command::new("pgrep").args(["-P", &id.to_string()]).output();
    out(&list.unwrap()).trim().to_owned()
}

fn ends_all_searches(explorer: &Explorer) {
    wait_until("all searches have ended", || {
        children(explorer.program.id()).is_empty().then_some(())
    });
}

#[test]
fn a_search_that_is_stopped_leaves_nothing_behind() {
    let Some(mut page) = Browser::open("page-stop", WINDOW) else { return };
    let explorer = explore(&[]);
    // The test starts more searches than the server can run at the same time.
    for _ in 0..5 {
        stop_a_search(&mut page, &explorer.link);
    }
    ends_all_searches(&explorer);
    take(&mut page, &["L1"]);
    page.eval("document.querySelector('.ask button').click()");
    page.wait("document.querySelector('#notice button')");
    // The search also stops when the user goes to another state.
    page.press("ArrowLeft");
    page.wait("!document.querySelector('#notice button') && !searching");
    has_no_errors(&page, &explorer.link);
    page.eval("document.querySelector('.ask button').click()");
    page.wait("document.querySelector('#notice button')");
    assert_ne!(children(explorer.program.id()), "");
    // Only the tab closes. The browser goes on.
    let tab = page.ask("Target.getTargetInfo", json!({}))["targetInfo"]["targetId"].clone();
    page.session = None;
    page.ask("Target.closeTarget", json!({ "targetId": tab }));
    ends_all_searches(&explorer);
}

/// Asks the explorer for a search in this system, as the page does. Returns the connection.
fn search(explorer: &Explorer, system: &str) -> BufReader<TcpStream> {
    let address = explorer.link["http://".len()..].trim_end_matches('/');
    let mut stream = TcpStream::connect(address).unwrap();
    let question = json!({ "ask": "search", "system": system, "aim": "wrong" }).to_string();
    let length = question.len();
    write!(stream, "POST /ask HTTP/1.1\r\nHost: x\r\nConnection: close\r\n").unwrap();
    write!(stream, "Content-Length: {length}\r\n\r\n{question}").unwrap();
    BufReader::new(stream)
}

#[test]
fn the_explorer_refuses_foreign_pages_and_outlives_a_huge_length() {
    let explorer = explore(&["--allow-host", "own.example"]);
    let address = explorer.link["http://".len()..].trim_end_matches('/');
    let question = json!({ "ask": "search", "system": "gap", "aim": "right" }).to_string();
    let ask = |headers: &str, length: usize| {
        let mut stream = TcpStream::connect(address).unwrap();
        let head = format!("POST /ask HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n");
        stream.write_all((head + &question).as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    let own = format!("Host: {address}");
    for (headers, length, words) in [
        (format!("{own}\r\nOrigin: http://other.example"), question.len(), "403 Forbidden"),
        ("Host: other.example".into(), question.len(), "--allow-host other.example"),
        (own.clone(), usize::MAX / 4, "the question is too long"),
        ("Host: own.example\r\nOrigin: http://own.example".into(), question.len(), "200 OK"),
    ] {
        let response = ask(&headers, length);
        assert!(response.contains(words), "{response}");
    }
}

/// During a long search, the server sends interim responses, which fail once the browser has gone.
#[test]
fn a_search_ends_when_nobody_waits_for_its_answer() {
    let explorer = explore(&[]);
    let (mut browser, mut line) = (search(&explorer, "two-rounds"), String::new());
    browser.read_line(&mut line).unwrap();
    assert_eq!(line, "HTTP/1.1 102 Processing\r\n");
    assert_ne!(children(explorer.program.id()), "");
    drop(browser);
    ends_all_searches(&explorer);

    let mut response = String::new();
    search(&explorer, "dueling").read_to_string(&mut response).unwrap();
    assert!(
        response.contains("HTTP/1.1 200 OK") && response.contains("\"run\":null"),
        "{response}"
    );
}

/// Goes through the lessons on a telephone, and solves the last exercise by hand. `model/paxos/tests/lessons` checks what
/// the lessons say.
#[test]
fn a_student_guesses_watches_and_breaks_amnesia() {
    let Some(mut page) = Browser::open("page-lessons", PHONE) else { return };
    let explorer = explore(&[]);
    page.go(&explorer.link);
    click(&mut page, "[href='#page=lessons']");
    click(&mut page, ".cards a");
    page.wait("document.querySelector('.lesson > .notation')");
    let is_answered = "document.getElementById('answer') !== null";
    for lesson in 0..=7 {
        page.wait(&format!("document.getElementById('lesson-{lesson}')"));
        assert_eq!(page.eval(is_answered), false);
        click(&mut page, "#guess-1");
        page.wait("document.querySelector('.player').innerText.includes('Step 0 of')");
        assert_eq!(page.eval(is_answered), false);
        assert_eq!(page.eval("document.querySelectorAll('.steps li').length"), 1);
        for _ in 0..2 {
            click(&mut page, "#forward");
            assert!(is_in_sight(&mut page, ".steps .here"), "{lesson}");
            assert!(is_in_sight(&mut page, ".state table"), "{lesson}");
        }
        to_the_end(&mut page);
        let violations = page.eval("document.querySelectorAll('.finding.bad strong').length");
        assert_eq!(violations, u64::from(lesson >= 3), "{lesson}");
        let is_right = text(&mut page, "#answer").contains("Right");
        assert_eq!(is_right, ![1, 2, 6].contains(&lesson), "{lesson}");
        assert_eq!(page.eval("document.getElementById('sound') !== null"), lesson >= 3);
        if lesson >= 3 {
            click(&mut page, "#sound");
            page.wait("document.querySelector('.lesson').innerText.includes('run is without')");
            assert!(is_in_sight(&mut page, ".note") && !text(&mut page, ".note").is_empty());
            to_the_end(&mut page);
            assert_eq!(page.eval("document.querySelector('.finding')"), Value::Null, "{lesson}");
        }
        has_one_scroll_area(&mut page);
        click(&mut page, "#onward");
    }
    page.wait("document.getElementById('exercise-8')");
    assert!(is_in_sight(&mut page, ".next li"));
    take(&mut page, &["A2 crashes"]);
    assert!(text(&mut page, ".next button:disabled").contains("A2 is down"));
    click(&mut page, "#undo");
    page.wait("document.querySelectorAll('.steps li').length === 1");
    click(&mut page, ".ask button");
    page.wait("document.getElementById('notice').innerText.startsWith('Yes, in')");
    let first = ["L1 → A1: Prepare", "L1 → A2: Prepare", "A1 → L1", "A2 → L1", "→ A1", "L1 → A2"];
    let second = ["L2 → A2", "L2 → A3", "A2 → L2", "A3 → L2", "L2 → A2", "L2 → A3"];
    first.iter().chain(&["A2 crashes", "A2 recovers"]).for_each(|step| take(&mut page, &[step]));
    assert!(text(&mut page, ".state").contains("Here the fault acts"));
    assert!(text(&mut page, ".note").starts_with("Chosen: C101#0."));
    for step in second {
        assert_eq!(page.eval(is_answered), false);
        take(&mut page, &[step]);
    }
    assert!(text(&mut page, "#answer").starts_with("Solved, in 14 steps."));
    let shapes = "[...document.querySelectorAll('.chosen .command')].map((it) => it.dataset.shape)";
    assert_eq!(page.eval(&format!("new Set({shapes}).size")), 2);
    has_one_scroll_area(&mut page);
    click(&mut page, "#free");
    page.wait("!document.querySelector('.lesson') && document.querySelector('.next')");
    has_no_errors(&page, &explorer.link);
}

/// The link has the answer's run but no guess, so the lesson asks first. The player then leads to the answer by itself.
#[test]
fn a_link_to_a_lesson_asks_before_it_answers() {
    let Some(mut page) = Browser::open("page-guess", WINDOW) else { return };
    let explorer = explore(&[]);
    let run = "c29af2e7.f4686214.e6e5278c.7395f319.146cda5b.d435b1c1.8eac3b82.4ef55018";
    page.go(&format!("{}#system=dueling&run={run}&lesson=1", explorer.link));
    page.wait("document.getElementById('guess-2') && !document.getElementById('answer')");
    click(&mut page, "#guess-2");
    click(&mut page, "#branch");
    page.wait("document.querySelector('.lesson').innerText.includes('Back to the run')");
    page.go(&format!("{}#lesson=1&guess=2&run={run}&step=7", explorer.link));
    click(&mut page, "#play");
    page.wait("document.getElementById('answer')?.innerText.includes('Right')");
    has_no_errors(&page, &explorer.link);
}

fn entries(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path())
}

/// The folders with the crates of this build. Cargo keeps each in `build/PACKAGE/HASH/out`.
fn outputs() -> Vec<PathBuf> {
    let build = Path::new(env!("CARGO_BIN_EXE_synod")).with_file_name("build");
    entries(build).flat_map(entries).map(|unit| unit.join("out")).collect()
}

/// The libraries of this build, the newest first. Some may lack the feature `check`.
fn libraries() -> Vec<PathBuf> {
    let is = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("libsynod-") && name.ends_with(".rlib")
    };
    let mut found: Vec<PathBuf> = outputs().into_iter().flat_map(entries).filter(is).collect();
    found.sort_by_key(|path| std::cmp::Reverse(path.metadata().unwrap().modified().unwrap()));
    found
}

/// Compiles a saved test with a library that has the checks, and runs it.
fn passes(folder: &Path, test: &str) -> bool {
    let (source, program) = (folder.join("saved.rs"), folder.join("saved"));
    fs::write(&source, test).unwrap();
    let compiles = |library: &PathBuf| {
        let mut command = Command::new("rustc");
        command.args(["--edition", "2024", "--test", "-o"]).args([&program, &source]);
        command.arg("--extern").arg(format!("synod={}", library.display()));
        command.args(outputs().iter().map(|out| format!("-Ldependency={}", out.display())));
        command.output().unwrap().status.success()
    };
    assert!(libraries().iter().any(compiles), "no library compiles this test:\n{test}");
    Command::new(program).output().unwrap().status.success()
}

#[test]
fn a_run_is_saved_as_a_page_and_as_a_test() {
    let Some(mut page) = Browser::open("page-save", WINDOW) else { return };
    let explorer = explore(&["dueling", "--mutant", "stale-accept"]);
    page.go(&explorer.link);
    to_the_end(&mut page);
    let shown = "document.querySelector('.run').innerText + document.querySelector('.state table').innerText";
    let run = page.eval(shown);
    let (saved, test) = (page.eval("savedPage()"), page.eval("savedTest()"));
    let folder = Folder::new("page-saved");
    let file = folder.join("run.html");
    fs::write(&file, saved.as_str().unwrap()).unwrap();
    drop(explorer);
    page.fetched.clear();
    page.go(&format!("file://{}", file.display()));
    page.wait("document.querySelector('.player').innerText.includes('Step 0 of 12')");
    to_the_end(&mut page);
    assert_eq!(page.eval(shown), run);
    has_no_errors(&page, "file://");
    let test = test.as_str().unwrap();
    assert!(passes(&folder, test));
    assert!(!passes(&folder, &test.replace("= None;", "= Some(\"stale-accept\");")));
}

/// `model/paxos/tests/explorer.rs` builds the story of the fixture.
#[test]
fn a_story_of_other_actors_is_played_without_a_word_of_paxos() {
    let Some(mut page) = Browser::open("page-actors", PHONE) else { return };
    let folder = Folder::new("page-actors-file");
    assert!(synod(&["explore", "--static", folder.to_str().unwrap()]).status.success());
    let (file, story) = (folder.join("index.html"), include_str!("../fixtures/ping-pong.json"));
    let saved = format!("<script type=\"application/json\" id=\"saved\">{story}</script><script>");
    fs::write(&file, fs::read_to_string(&file).unwrap().replacen("<script>", &saved, 1)).unwrap();
    page.go(&format!("file://{}", file.display()));
    page.wait("document.querySelector('.player').innerText.includes('Step 0 of 3')");
    assert!(text(&mut page, ".actor").contains("\"<b>1.L2</b>\""));
    let (ping, pong) = ("Pinger → Ponger: Ping(b2)", "Ponger → Pinger: Pong(b1)");
    for flying in [&["Pinger → Ponger: Ping(b1)", ping][..], &[ping, pong], &[pong], &[pong]] {
        let listed = "[...document.querySelectorAll('.flights li')].map((it) => it.textContent)";
        assert_eq!(page.eval(listed), json!(flying));
        page.wait(&format!("document.querySelectorAll('.flying').length === {}", flying.len()));
        let all = text(&mut page, "body").to_lowercase();
        for word in ["chosen", "ballot", "acceptor", "leader", "lesson", "proof", "paxos"] {
            assert!(!all.contains(word), "{word}: {all}");
        }
        assert_eq!(page.eval("document.querySelector('.ballot')"), Value::Null);
        has_one_scroll_area(&mut page);
        click(&mut page, "#forward");
    }
    click(&mut page, "#back");
    assert_eq!(verdict(&mut page, "all are up"), "holds");
    click(&mut page, "#play");
    assert_eq!(verdict(&mut page, "all are up"), "violated");
    assert_eq!(text(&mut page, "#play"), "Play");
    has_no_errors(&page, "file://");
}

#[test]
fn everybody_can_use_the_page() {
    let Some(mut page) = Browser::open("page-axe", WINDOW) else { return };
    let explorer = explore(&["dueling", "--mutant", "stale-accept", "--refinement"]);
    let start = explorer.link.split('#').next().unwrap().to_owned();
    let told = explore(&["--prove", "stale-accept"]);
    let end = explorer.link.replace("&step=0", "");
    let (lesson, exercise) = (format!("{start}#lesson=0"), format!("{start}#exercise=8"));
    for (link, shows) in [
        (&start, ".logs"),
        (&format!("{start}#page=faults"), ".cards"),
        (&explorer.link, ".flights"),
        (&end, ".finding.bad"),
        (&told.link, ".contents"),
        (&lesson, ".guesses"),
        (&exercise, ".next"),
    ] {
        page.go(link);
        page.wait(&format!("document.querySelector('{shows}')"));
        page.suits_everybody();
    }
}

/// The `synod explore` command that the output of another command mentions.
fn named(output: &Output) -> String {
    let printed = out(output) + &err(output);
    let (_, command) = printed.split_once("synod explore ").unwrap_or_else(|| panic!("{printed}"));
    format!("explore {}", command.lines().next().unwrap())
}

/// Creates a cluster whose members have recorded their steps.
fn recorded() -> Cluster {
    let cluster = Cluster::new("page of it");
    let log = Log::new();
    let members =
        ["n1", "n2", "n3"].map(|name| Member::record(&cluster, name, "what happened", &log));
    cluster.put("k", "v");
    drop(members);
    cluster
}

#[test]
fn a_replay_shows_no_running_member_as_down_and_its_times_in_order() {
    let Some(mut page) = Browser::open("page-replay", WINDOW) else { return };
    let cluster = Cluster::new("page-replay");
    let log = Log::new();
    let recorded = ["n1", "n2"].map(|name| Member::record(&cluster, name, "what happened", &log));
    let unrecorded = Member::spawn("n3", cluster.node("n3"), &log);
    cluster.put("k", "v");
    drop((recorded, unrecorded));
    let explorer =
        served(cluster.command(&["explore", "--replay", "what happened", CONFIG[0], CONFIG[1]]));
    page.go(&explorer.link);
    to_the_end(&mut page);
    assert_eq!(page.eval("document.querySelectorAll('.life.down').length"), 0);
    assert!(text(&mut page, ".state").contains("not recorded"));
    let times = page.eval("story.frames.map((frame) => frame.at)");
    assert!(times.as_array().unwrap().iter().map(Value::as_f64).is_sorted(), "{times}");
    has_no_errors(&page, &explorer.link);
}

#[test]
fn a_simulated_run_shows_the_members_that_have_joined() {
    let Some(mut page) = Browser::open("page-joined", WINDOW) else { return };
    // The founders have the first lanes, and their acceptors follow their leaders.
    let joiner_votes = "{ const { actors, frames } = story; \
        const first = actors.findIndex((name, lane) => name[0] === 'L' && actors[lane - 1]?.[0] === 'A'); \
        first > 0 && frames.some((frame) => frame.actor >= first && frame.heard != null && frame.saved.join().includes('voted')) }";
    let has_a_joiner = |seed: u32| {
        let explorer = explore(&["--seed", &seed.to_string(), "--commands", "8"]);
        page.go(&explorer.link);
        to_the_end(&mut page);
        page.eval(joiner_votes) == true
    };
    assert!((0..100).any(has_a_joiner));
    assert!(text(&mut page, ".chosen").contains(" by A"));
    assert_eq!(
        page.eval("document.querySelectorAll('.state tbody th').length"),
        page.eval("story.actors.length + 1")
    );
}

/// Each command that finds a problem prints a `synod explore` command that shows the problem. A shell can run the
/// printed command without changes.
#[test]
fn every_printed_command_shows_what_was_found() {
    let Some(mut page) = Browser::open("page-named", WINDOW) else { return };
    let cluster = recorded();
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        let program = env!("CARGO_BIN_EXE_synod");
        command.args(["-c", &format!("exec {program} {line} \"$@\"")]).arg("sh");
        command.current_dir(&*cluster.folder).env_remove("SYNOD_CONFIG");
        command
    };
    for (line, violated) in [
        ("check --mutant stale-accept", "one value per instance"),
        ("check --mutant stale-accept --refinement", "acceptors vote as specified"),
        ("simulate --seed 1 --runs 99 --mutant stale-accept", "acceptors vote as specified"),
        (
            "simulate --seed 1 --runs 99 --mutant timer-lost-on-restart --clients 1",
            "the cluster works",
        ),
        ("prove --fault stale-accept", "abstentions are true"),
        ("prove --without 'quorums meet'", "lower ballots are over"),
        ("replay 'what happened' --config test/cluster.toml", ""),
    ] {
        let explorer = served(shell(&named(&shell(line).output().unwrap())));
        page.fetched.clear();
        page.go(&explorer.link);
        to_the_end(&mut page);
        let banner = page.eval("document.querySelector('.finding.bad')?.innerText ?? ''");
        let banner = banner.as_str().unwrap();
        assert_eq!(banner.is_empty(), violated.is_empty(), "{line}: {banner}");
        if !violated.is_empty() {
            assert!(banner.contains(violated), "{line}: {banner}");
            assert_eq!(verdict(&mut page, violated), "violated", "{line}");
        }
        has_no_errors(&page, explorer.link.split('#').next().unwrap());
    }
}

/// Serves the files of a folder until the test ends, and returns the address.
fn serve_files(folder: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request = lines.next().unwrap_or_default();
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let path = request.split(' ').nth(1).unwrap_or_default().trim_start_matches('/');
            let path = if path.is_empty() { "index.html" } else { path };
            let kind = match path.rsplit('.').next() {
                Some("js") => "text/javascript",
                Some("wasm") => "application/wasm",
                _ => "text/html",
            };
            let body = fs::read(folder.join(path)).unwrap_or_default();
            let head = format!("Content-Type: {kind}\r\nContent-Length: {}", body.len());
            let _ = write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\nConnection: close\r\n\r\n");
            let _ = stream.write_all(&body);
        }
    });
    address
}

/// In this test, the engine runs in the browser. The environment variable `SYNOD_PAGE` names a folder that the script
/// `.ci/page` has written.
#[test]
fn the_page_needs_no_server_of_ours() {
    let Some(folder) = std::env::var_os("SYNOD_PAGE") else {
        eprintln!("left out: SYNOD_PAGE names no folder of .ci/page");
        return;
    };
    let Some(mut page) = Browser::open("page-alone", WINDOW) else { return };
    let address = serve_files(PathBuf::from(folder)).replace("127.0.0.1", HOST);
    let explorer = explore(&["--mutant", "stale-accept"]);
    let (_, place) = explorer.link.split_once('#').unwrap();
    page.go(&format!("{address}#{place}"));
    to_the_end(&mut page);
    assert_eq!(verdict(&mut page, "one value per instance"), "violated");
    page.go(&address);
    crate::live::kill_the_primary(&mut page);
    click(&mut page, "#break");
    page.wait("document.querySelector('#told.bad')");
    stop_a_search(&mut page, &address);
    take(&mut page, &["L1"]);
    page.go(&format!("{address}#system=read-twice&fault=old-poll-counts"));
    click(&mut page, ".ask button");
    page.wait("document.getElementById('notice').innerText.includes('reads see all')");
    page.go(&format!("{address}#system=passive"));
    page.wait("document.querySelector('.ask button')");
    page.eval("document.querySelector('.ask button').click()");
    page.wait("document.getElementById('notice').innerText.includes('All 431,984 states')");
    has_no_errors(&page, &address);
}

/// Loads a page from Stateright's explorer, as soon as the explorer accepts connections.
fn get(address: &str, path: &str) -> String {
    let mut stream = wait_until("the explorer listens", || TcpStream::connect(address).ok());
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    if head.to_ascii_lowercase().contains("transfer-encoding: chunked") {
        unchunk(body)
    } else {
        body.to_owned()
    }
}

fn unchunk(body: &str) -> String {
    let (mut whole, mut rest) = (String::new(), body);
    while let Some((size, tail)) = rest.split_once("\r\n") {
        let size = usize::from_str_radix(size.trim(), 16).unwrap();
        if size == 0 {
            break;
        }
        whole.push_str(&tail[..size]);
        rest = &tail[size + 2..];
    }
    whole
}

#[test]
fn staterights_explorer_shows_the_state_of_the_link() {
    // In the second system, an actor crashes in the middle of a step. Only the states of this project's engine can show
    // such a crash.
    let runs = [("dueling", "stale-accept", 12), ("acceptor-crashes", "send-before-save", 13)];
    for (system, mutant, steps) in runs {
        let explorer = explore(&[system, "--mutant", mutant, "--stateright"]);
        let link = &explorer.link;
        let (address, path) = link["http://".len()..].split_once("/#/steps/").unwrap();
        let (parent, last) = path.rsplit_once('/').unwrap();
        assert_eq!(path.split('/').count(), 1 + steps, "{link}");

        let states = get(address, &format!("/.states/{parent}"));
        let states: Value = serde_json::from_str(&states).unwrap();
        let last = last.parse::<u64>().unwrap();
        let violating =
            states.as_array().unwrap().iter().find(|state| state["actionIndex"] == last).unwrap();
        let state = violating["state"].as_str().unwrap();
        assert!(state.contains("C101#0") && state.contains("C102#0"), "{state}");
        assert!(violating["svg"].as_str().unwrap().contains(">L1</text>"));
    }
}

/// `model/paxos/tests/explorer.rs` checks the properties for all mutants.
#[test]
fn staterights_explorer_lists_a_violated_goal_and_the_terminal_says_what_it_leaves_out() {
    let folder = Folder::new("stateright");
    let said = |args: &[&str]| {
        let file = folder.join("said");
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.args(["explore", "--stateright", "--address", "127.0.0.1:0"]).args(args);
        let log = fs::File::create(&file).unwrap();
        let _program = Spawned::new(command.stdout(log.try_clone().unwrap()).stderr(log));
        let said = wait_until("it says what it leaves out", || {
            fs::read_to_string(&file).ok().filter(|it| it.contains("proves nothing"))
        });
        let (address, _) = said.split_once("http://").unwrap().1.split_once('/').unwrap();
        let status = get(address, "/.status");
        (said, status)
    };
    let goal = "a leader without a quorum steps down";
    let (words, status) = said(&["--mutant", "deaf-primary-stays"]);
    assert!(words.contains(&format!("cannot check '{goal}'")) && status.contains(goal), "{words}");
    let (words, status) = said(&["deaf-primary"]);
    assert!(
        words.contains(&format!("does not check '{goal}'")) && !status.contains(goal),
        "{words}"
    );
}

#[test]
fn the_page_without_a_server_is_written_into_a_folder() {
    let folder = Folder::new("static");
    let site = folder.join("site");
    let output = synod(&["explore", "--static", site.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(0), "{}", err(&output));
    let page = fs::read_to_string(site.join("index.html")).unwrap();
    assert!(page.contains("data-engine=\"engine.js\""));
    assert!(site.join("engine.js").exists());
    let output = synod(&["explore", "--static", "/dev/null/site"]);
    assert_eq!(output.status.code(), Some(4));
    assert!(err(&output).contains("cannot write the page into /dev/null/site"), "{}", err(&output));
}
