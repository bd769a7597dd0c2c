//! The metrics that Prometheus' clients have for each process. One that the system does not tell is left out.

use std::fs;
use std::time::SystemTime;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::page::Page;

pub(super) fn write(page: &mut Page, started_at: SystemTime) {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let seconds = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
    page.counter("process_cpu_seconds_total", "Processor time", seconds);
    if let Ok(since) = started_at.duration_since(SystemTime::UNIX_EPOCH) {
        page.gauge("process_start_time_seconds", "The start, since 1970", since.as_secs_f64());
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        page.gauge("process_max_fds", "The limit of open files", limit as f64);
    }
    if let Ok(files) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Open files", files.count() as f64);
    }
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    for (name, help, field) in [
        ("process_resident_memory_bytes", "Resident memory", "VmRSS:"),
        ("process_virtual_memory_bytes", "Virtual memory", "VmSize:"),
    ] {
        let number = status.split_once(field).and_then(|(_, rest)| rest.split_whitespace().next());
        if let Some(Ok(kibibytes)) = number.map(str::parse::<f64>) {
            page.gauge(name, help, kibibytes * 1024.0);
        }
    }
}
