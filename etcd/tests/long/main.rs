//! The tests that take minutes, or need the program `etcd`. They need Linux, and an optimised build.

mod chaos;
#[path = "../common/mod.rs"]
mod common;
mod comparison;
mod floods;
mod kubernetes_load;
mod large_store;
mod load;
mod round_trip;
mod scaling;
mod side_by_side;
mod soak;
mod speed;
mod surplus;
mod timing;
mod twins;

/// With the system's allocator, the clients would take much of the time that the members need.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}
