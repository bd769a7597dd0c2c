//! How the page of a member and the explorer are served.

pub mod hosts;
pub mod http;

pub const DASHBOARD: &str = include_str!("dashboard.html");
pub const DASHBOARD_SCRIPT: &str = include_str!("dashboard.js");
