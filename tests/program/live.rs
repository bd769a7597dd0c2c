//! Tests of the explorer's living cluster in a real browser.

use serde_json::json;

use crate::browser::{
    Browser, PHONE, WINDOW, explore, has_no_errors, has_one_scroll_area, is_in_sight, text,
};

const PRIMARY: &str = "document.querySelector('.member.primary')?.dataset.member";

fn choose(page: &mut Browser, id: &str, value: &str) {
    let it = format!("document.getElementById('{id}')");
    page.eval(&format!("{it}.value = '{value}'; {it}.dispatchEvent(new Event('change'))"));
}

/// Presses a button with the keyboard alone.
fn press(page: &mut Browser, id: &str) {
    let reaches = |_| {
        page.press("Tab");
        page.eval("document.activeElement.id") == id
    };
    assert!((0..40).any(reaches), "the keyboard does not reach {id}");
    page.press("Enter");
}

fn waits_for_decided(page: &mut Browser, commands: usize) {
    page.wait(&format!("document.querySelectorAll('.entry.decided').length >= {commands}"));
}

/// Returns the names of the old primary and of the new one.
pub fn kill_the_primary(page: &mut Browser) -> [String; 2] {
    waits_for_decided(page, 1);
    choose(page, "slowness", "10");
    let old = page.eval(PRIMARY).as_str().unwrap().to_owned();
    press(page, &format!("kill-{old}"));
    page.wait(&format!(
        "document.querySelector('.member.down')?.dataset.member === '{old}' && {PRIMARY}"
    ));
    let new = page.eval(PRIMARY).as_str().unwrap().to_owned();
    assert_ne!(new, old);
    [old, new]
}

#[test]
fn a_majority_goes_on_a_minority_waits_and_any_moment_opens_as_a_run() {
    let Some(mut page) = Browser::open("live-kill", WINDOW) else { return };
    let explorer = explore(&[]);
    page.go(&explorer.link);
    let [old, new] = kill_the_primary(&mut page);
    assert_eq!(page.eval("document.activeElement.id"), format!("kill-{old}"));
    assert!(text(&mut page, "#told").starts_with("Two of three are a majority"));
    press(&mut page, &format!("pause-{new}"));
    page.wait("document.getElementById('told').innerText.startsWith('No majority')");
    let decided = page.eval("document.querySelectorAll('.entry.decided').length").as_u64().unwrap();
    press(&mut page, "send");
    press(&mut page, &format!("kill-{old}"));
    waits_for_decided(&mut page, decided as usize + 1);
    press(&mut page, "open");
    page.wait("document.querySelector('.next')");
    assert!(text(&mut page, ".steps").contains("recovers"));
    assert_eq!(page.eval("document.querySelector('.finding')"), json!(null));
    page.eval("history.back()");
    page.wait(&format!("document.querySelector('.member.paused')?.dataset.member === '{new}'"));
    has_no_errors(&page, &explorer.link);
}

#[test]
fn break_it_ends_in_the_violation() {
    let Some(mut page) = Browser::open("live-break", PHONE) else { return };
    let explorer = explore(&[]);
    page.go(&explorer.link);
    waits_for_decided(&mut page, 1);
    choose(&mut page, "slowness", "10");
    for (fault, property) in
        [("", "one value per instance"), ("double-decide", "nothing is applied twice")]
    {
        choose(&mut page, "switch", fault);
        press(&mut page, "break");
        page.wait(&format!(
            "document.querySelector('#told.bad')?.innerText.startsWith('Violated: {property}')"
        ));
        has_one_scroll_area(&mut page);
    }
    page.suits_everybody();
    press(&mut page, "back");
    page.wait("!document.querySelector('#told.bad')");
    press(&mut page, "forward");
    page.wait("document.querySelector('#told.bad')");
    press(&mut page, "open");
    page.wait("document.querySelector('.state .finding.bad')");
    has_no_errors(&page, &explorer.link);
}

#[test]
fn the_first_screen_has_few_words_and_moves_only_for_those_who_want_it() {
    let explorer = explore(&[]);
    for size in [(1400, 900), PHONE] {
        let Some(mut page) = Browser::open("live-first", size) else { return };
        page.go(&explorer.link);
        waits_for_decided(&mut page, 1);
        // A list that is closed shows one option.
        let words = page.eval(
            "{ const count = (text) => text.match(/\\S+/g).length; \
             const hidden = [...document.querySelectorAll('#view option:not(:checked)')]; \
             hidden.reduce((sum, it) => sum - count(it.text), count(document.body.innerText)) }",
        );
        assert!((60..=120).contains(&words.as_u64().unwrap()), "{words}");
        assert!(["#told", "#logs", "#send", "#break"].iter().all(|it| is_in_sight(&mut page, it)));
        assert_eq!(page.eval("document.documentElement.scrollWidth <= innerWidth"), true);
        page.wait("document.querySelector('.message.routine')");
        page.prefer("reduced-motion", "reduce");
        page.wait("document.querySelector('.message.carries') && !document.querySelector('.message.routine')");
    }
}
