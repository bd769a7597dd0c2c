//! The tests that take minutes, or need the program `etcd`. They need Linux, and an optimised build.

mod chaos;
#[path = "../common/mod.rs"]
mod common;
mod floods;
mod load;
mod round_trip;
mod speed;
mod surplus;
mod twins;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}
