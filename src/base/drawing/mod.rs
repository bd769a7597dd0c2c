//! The drawing of a cluster for a browser, which the explorer and the page of a member share.

/// The style sheet.
pub const STYLE: &str = concat!(include_str!("base.css"), include_str!("cluster.css"));
/// The script.
pub const SCRIPT: &str = concat!(include_str!("dom.js"), include_str!("cluster.js"));
