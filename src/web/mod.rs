//! The drawing of a cluster for a browser, which the explorer and the page of a member share, and how both are served.

#[cfg(feature = "operator")]
pub mod hosts;
#[cfg(feature = "operator")]
pub mod http;

pub const STYLE: &str = concat!(include_str!("base.css"), include_str!("cluster.css"));
pub const SCRIPT: &str = concat!(include_str!("dom.js"), include_str!("cluster.js"));

pub const DASHBOARD: &str = include_str!("dashboard.html");
pub const DASHBOARD_SCRIPT: &str = include_str!("dashboard.js");
