//! Tests under the rules of macOS and the BSDs, which the library `tests/fixtures/bsd.c` gives to Linux.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use crate::common::{Cluster, Log, Member, err, json, out, preload, wait_until};

#[test]
fn the_demo_runs_under_the_rules_of_bsd() {
    let cluster = Cluster::new("bsd-demo");
    let library = preload("bsd", &cluster.folder);
    for runtime in ["pump", "spawn"] {
        let mut demo = cluster.command(&["demo", "--runtime", runtime, "--patience", "20"]);
        let output = demo.env("LD_PRELOAD", &library).output().unwrap();
        assert!(output.status.success(), "{runtime}: {}{}", out(&output), err(&output));
        assert!(!err(&output).contains("Unable to send"), "{}", err(&output));
    }
}

/// One member has the small buffers of FreeBSD, and the datagrams are larger than a plain socket sends there.
#[test]
fn a_cluster_serves_and_fails_over_under_the_rules_of_bsd() {
    let (cluster, log) = (Cluster::new("bsd-cluster"), Log::new());
    cluster.edit(|file| file + "\n[network]\ndatagram = 16000\n");
    let library = preload("bsd", &cluster.folder);
    let limits = [("n1", "8388608"), ("n2", "8388608"), ("n3", "2097152")];
    let mut members = Vec::from(limits.map(|(name, limit)| {
        let mut command = cluster.node(name);
        command.env("LD_PRELOAD", &library).env("MAXSOCKBUF", limit);
        Member::spawn(name, command, &log)
    }));
    log.says("n3/leader has a receive buffer of 1024 KiB");
    let value = "x".repeat(30_000);
    cluster.put("large", &value);
    let primary = wait_until("n1 knows the primary", || {
        let status = json(&cluster.ask(&["status", "--json"]));
        status["members"][0]["status"]["role"]["leader"]["primary"].as_str().map(str::to_owned)
    });
    members.retain(|member| member.name != primary);
    assert_eq!(members.len(), 2, "{primary} was a member");
    assert_eq!(cluster.done(&["get", "large"]).trim_end(), value);
}
