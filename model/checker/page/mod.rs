//! Creates the explorer's page. The page is a single document that contains its style and script, and it loads nothing
//! else.
//!
//! The page sends its questions to the server from which it was loaded. If the page was opened from a folder, without a
//! server, the page runs the same engine as WebAssembly.
//!
//! **Architecture invariant: the page judges nothing, and only shows the verdicts of the properties.**

use synod_base::drawing;

use super::story::Story;

/// The HTML document, with placeholders for the style, the lessons and the script.
const DOCUMENT: &str = include_str!("page.html");

/// The script that runs the engine in a browser.
pub const ENGINE: &str = include_str!("engine.js");

/// Creates the explorer's page as one HTML document.
pub fn page() -> String {
    let script = [
        drawing::SCRIPT,
        include_str!("film.js"),
        include_str!("live.js"),
        include_str!("run.js"),
        include_str!("state.js"),
        include_str!("network.js"),
        include_str!("player.js"),
        include_str!("lessons.js"),
        include_str!("page.js"),
    ]
    .concat();
    DOCUMENT
        .replace("/*style*/", &[drawing::STYLE, include_str!("page.css")].concat())
        .replace("/*lessons*/", include_str!("lessons.json"))
        .replace("/*script*/", &script)
}

/// Creates the page for a folder that also contains the engine, which the page then loads.
pub fn page_with_engine() -> String {
    page().replacen("<html ", "<html data-engine=\"engine.js\" ", 1)
}

/// Creates the page with these stories built in, so that the page needs neither a server nor the engine.
pub fn page_with_stories(stories: &[Story]) -> String {
    // The page expects each story together with the same run without the fault, but these stories have no second run.
    let stories: Vec<_> = stories.iter().map(|story| (story, ())).collect();
    let stories = serde_json::to_string(&stories).unwrap_or_default().replace('<', "\\u003c");
    let saved =
        format!("<script type=\"application/json\" id=\"saved\">{stories}</script>\n<script>");
    page().replacen("<script>", &saved, 1)
}
