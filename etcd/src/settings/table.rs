//! Every option of etcd 3.5 and 3.6, and what synod-etcd does with it.
//!
//! An option that cannot be obeyed is refused if ignoring it would found another store, serve other data or admit a
//! client. Any other gets a warning. A value that asks for what happens anyway gets neither.

use super::go;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// It is one of the [`Options`](crate::options::Options).
    Obey,
    /// It is passed on as `--log`.
    LogLevel,
    /// It is passed on as `--log-format`.
    LogFormat,
    /// It names the [`LogOutputs`](crate::log_outputs::LogOutputs).
    LogOutputs,
    /// It says whether the metrics have the times of calls.
    Metrics,
    /// The file that it names takes the place of all other options.
    ConfigFile,
    /// Without a command it is obeyed. For `node`, it depends on [what the folder has](super::folders).
    DataDir,
    /// A warning, unless the folder has the data of etcd.
    WalDir,
    /// It is one of the [`PeerOptions`](crate::peers::options::PeerOptions), as are the next three. A member without
    /// peers warns of it.
    Peer,
    /// There is no warning if it is the name that the member has.
    Name,
    /// The cluster of one refuses it if it names other members.
    InitialCluster,
    /// The cluster of one refuses to join another.
    ClusterState,
    /// It tells of other members in a way that is not supported. Only `node` starts with it, and warns.
    Discovery,
    /// Without a command it is obeyed, and `node` refuses it.
    Force,
    Warn,
    Refuse,
}

/// Options that share a rule.
#[derive(Debug)]
pub struct Group {
    pub rule: Rule,
    /// Why the options are not obeyed, and what to do instead.
    pub reason: &'static str,
    pub entries: &'static [Entry],
}

#[derive(Debug)]
pub struct Entry {
    pub name: &'static str,
    pub kind: Kind,
}

#[derive(Debug)]
pub enum Kind {
    /// A boolean, whose flag needs no value. It holds the value that describes what synod-etcd does anyway.
    Switch(bool),
    /// An option with a value. It holds the values that describe what synod-etcd does anyway.
    Text(&'static [&'static str]),
    /// The configuration file spells these two otherwise than a flag. Only options that are obeyed need them.
    Number,
    Duration,
}

impl Entry {
    /// Returns true if ignoring this value is the same as obeying it.
    pub fn is_met_anyway(&self, value: &str) -> bool {
        match self.kind {
            Kind::Switch(met) => go::boolean(value) == Ok(met),
            Kind::Text(met) => met.contains(&value),
            Kind::Number | Kind::Duration => false,
        }
    }

    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_ascii_uppercase().replace('-', "_"))
    }
}

/// Returns each entry with its group, in the order of the table.
pub fn entries() -> impl Iterator<Item = (&'static Group, &'static Entry)> {
    TABLE.iter().flat_map(|group| group.entries.iter().map(move |entry| (group, entry)))
}

const fn text(name: &'static str) -> Entry {
    Entry { name, kind: Kind::Text(&[]) }
}

const fn number(name: &'static str) -> Entry {
    Entry { name, kind: Kind::Number }
}

const fn duration(name: &'static str) -> Entry {
    Entry { name, kind: Kind::Duration }
}

const fn unless(name: &'static str, met: &'static [&'static str]) -> Entry {
    Entry { name, kind: Kind::Text(met) }
}

const fn switch(name: &'static str, met: bool) -> Entry {
    Entry { name, kind: Kind::Switch(met) }
}

const MEMBERS: &str = "the members are those of the cluster's file, which `synod-etcd init` writes and \
                       `synod-etcd member` changes";

const NO_DISCOVERY: &str = "synod-etcd has no discovery: list the members with --initial-cluster";

pub const TABLE: &[Group] = &[
    Group {
        rule: Rule::Obey,
        reason: "",
        entries: &[
            text("listen-client-urls"),
            text("listen-client-http-urls"),
            text("advertise-client-urls"),
            text("listen-metrics-urls"),
            text("cert-file"),
            text("key-file"),
            switch("auto-tls", false),
            number("self-signed-cert-validity"),
            text("trusted-ca-file"),
            switch("client-cert-auth", false),
            text("client-crl-file"),
            text("client-cert-allowed-hostname"),
            text("tls-min-version"),
            text("tls-max-version"),
            text("cipher-suites"),
            text("auto-compaction-mode"),
            number("auto-compaction-retention"),
            number("quota-backend-bytes"),
            number("max-request-bytes"),
            number("max-txn-ops"),
            number("max-concurrent-streams"),
            duration("watch-progress-notify-interval"),
            duration("experimental-watch-progress-notify-interval"),
            text("auth-token"),
            number("auth-token-ttl"),
            number("bcrypt-cost"),
            text("host-whitelist"),
            switch("enable-grpc-gateway", true),
            duration("grpc-keepalive-interval"),
            duration("grpc-keepalive-timeout"),
            // etcd has this only in its file.
            text("client-cert-allowed-cn"),
            // etcd lacks these two.
            number("max-response-bytes"),
            text("advertise-version"),
        ],
    },
    Group { rule: Rule::LogLevel, reason: "", entries: &[text("log-level")] },
    Group { rule: Rule::LogFormat, reason: "", entries: &[text("log-format")] },
    Group { rule: Rule::LogOutputs, reason: "", entries: &[text("log-outputs")] },
    Group { rule: Rule::Metrics, reason: "take basic or extensive", entries: &[text("metrics")] },
    Group {
        rule: Rule::ConfigFile,
        reason: "a file cannot name another",
        entries: &[text("config-file")],
    },
    Group {
        rule: Rule::DataDir,
        reason: "`node` keeps its data where the cluster's file or --data says",
        entries: &[text("data-dir")],
    },
    Group {
        rule: Rule::WalDir,
        reason: "the journals are in the member's data folder",
        entries: &[text("wal-dir")],
    },
    Group {
        rule: Rule::Name,
        reason: "a member has the name that the cluster's file gives it",
        entries: &[text("name")],
    },
    Group { rule: Rule::InitialCluster, reason: MEMBERS, entries: &[text("initial-cluster")] },
    Group {
        rule: Rule::ClusterState,
        reason: MEMBERS,
        entries: &[unless("initial-cluster-state", &["new"])],
    },
    Group { rule: Rule::Peer, reason: MEMBERS, entries: &[text("initial-cluster-token")] },
    Group {
        rule: Rule::Discovery,
        reason: NO_DISCOVERY,
        entries: &[
            text("discovery"),
            text("discovery-srv"),
            text("discovery-endpoints"),
            text("discovery-token"),
        ],
    },
    Group {
        rule: Rule::Refuse,
        reason: "synod-etcd is no proxy, and would serve a store of its own",
        entries: &[unless("proxy", &["off"])],
    },
    Group {
        rule: Rule::Warn,
        reason: NO_DISCOVERY,
        entries: &[
            text("discovery-fallback"),
            text("discovery-proxy"),
            text("discovery-srv-name"),
            text("discovery-dial-timeout"),
            text("discovery-request-timeout"),
            text("discovery-keepalive-time"),
            text("discovery-keepalive-timeout"),
            switch("discovery-insecure-transport", true),
            switch("discovery-insecure-skip-tls-verify", false),
            text("discovery-cert"),
            text("discovery-key"),
            text("discovery-cacert"),
            text("discovery-user"),
            text("discovery-password"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "each change of members is checked, and learners have no limit of their own",
        entries: &[switch("strict-reconfig-check", true), text("max-learners")],
    },
    Group {
        rule: Rule::Peer,
        reason: "this member has its addresses from the cluster's file",
        entries: &[text("listen-peer-urls"), text("initial-advertise-peer-urls")],
    },
    Group {
        rule: Rule::Warn,
        reason: "members talk over QUIC, whose timeouts follow the round trip",
        entries: &[text("raft-read-timeout"), text("raft-write-timeout")],
    },
    Group {
        rule: Rule::Peer,
        reason: "without peer URLs, members know each other by cluster.keys",
        entries: &[
            text("peer-cert-file"),
            text("peer-key-file"),
            text("peer-client-cert-file"),
            text("peer-client-key-file"),
            switch("peer-client-cert-auth", false),
            text("peer-trusted-ca-file"),
            switch("peer-auto-tls", false),
            text("peer-crl-file"),
            text("peer-cert-allowed-cn"),
            text("peer-cert-allowed-hostname"),
            switch("peer-skip-client-san-verification", false),
            switch("experimental-peer-skip-client-san-verification", false),
        ],
    },
    Group {
        rule: Rule::Force,
        reason: "`synod-etcd recover` creates a new cluster from the disk of one member",
        entries: &[switch("force-new-cluster", false)],
    },
    Group {
        rule: Rule::Peer,
        reason: "without peer URLs, elections follow [timing] in the cluster's file",
        entries: &[number("heartbeat-interval"), number("election-timeout")],
    },
    Group {
        rule: Rule::Warn,
        reason: "a member always waits for the election timeout, and then asks whether it could win",
        entries: &[switch("initial-election-tick-advance", false), switch("pre-vote", true)],
    },
    Group {
        rule: Rule::Warn,
        reason: "a member trims its log by itself, by the size of the entries",
        entries: &[
            text("snapshot-count"),
            text("max-snapshots"),
            text("max-wals"),
            text("snapshot-catchup-entries"),
            text("experimental-snapshot-catchup-entries"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "each write is synced",
        entries: &[switch("unsafe-no-fsync", false)],
    },
    Group {
        rule: Rule::Warn,
        reason: "it tunes etcd's database, which synod-etcd does not have",
        entries: &[
            text("backend-bbolt-freelist-type"),
            text("backend-batch-interval"),
            text("backend-batch-limit"),
            text("compaction-batch-limit"),
            text("experimental-compaction-batch-limit"),
            text("compaction-sleep-interval"),
            text("experimental-compaction-sleep-interval"),
            switch("memory-mlock", false),
            switch("experimental-memory-mlock", false),
            text("bootstrap-defrag-threshold-megabytes"),
            text("experimental-bootstrap-defrag-threshold-megabytes"),
            switch("experimental-txn-mode-write-with-shared-buffer", true),
            switch("experimental-stop-grpc-service-on-defrag", false),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "members check their files and compare themselves in their own way, and `synod-etcd status` has the \
                 result",
        entries: &[
            switch("experimental-initial-corrupt-check", false),
            text("corrupt-check-time"),
            text("experimental-corrupt-check-time"),
            switch("experimental-compact-hash-check-enabled", false),
            text("compact-hash-check-time"),
            text("experimental-compact-hash-check-time"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "the time of a lease is always in the log",
        entries: &[
            switch("experimental-enable-lease-checkpoint", true),
            switch("experimental-enable-lease-checkpoint-persist", true),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "a client may ping as often as it likes",
        entries: &[text("grpc-keepalive-min-time")],
    },
    Group {
        rule: Rule::Warn,
        reason: "a member shares its ports with nobody, and takes them again at once after a restart",
        entries: &[switch("socket-reuse-port", false), switch("socket-reuse-address", true)],
    },
    Group {
        rule: Rule::Warn,
        reason: "all requests from web pages are refused",
        entries: &[text("cors")],
    },
    Group {
        rule: Rule::Warn,
        reason: "a member does not call itself, so it shows only --cert-file",
        entries: &[text("client-cert-file"), text("client-key-file")],
    },
    Group {
        rule: Rule::Warn,
        reason: "the log has few lines, and no settings but its level, format and outputs. logrotate can truncate its file",
        entries: &[
            unless("logger", &["zap"]),
            switch("enable-log-rotation", false),
            text("log-rotation-config-json"),
            text("warning-apply-duration"),
            text("experimental-warning-apply-duration"),
            text("warning-unary-request-duration"),
            text("experimental-warning-unary-request-duration"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "synod-etcd has no profiler and no tracing",
        entries: &[
            switch("enable-pprof", false),
            switch("enable-distributed-tracing", false),
            text("distributed-tracing-address"),
            text("distributed-tracing-service-name"),
            text("distributed-tracing-instance-id"),
            text("distributed-tracing-sampling-rate"),
            switch("experimental-enable-distributed-tracing", false),
            text("experimental-distributed-tracing-address"),
            text("experimental-distributed-tracing-service-name"),
            text("experimental-distributed-tracing-instance-id"),
            text("experimental-distributed-tracing-sampling-rate"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "the v2 API is not served",
        entries: &[
            switch("enable-v2", false),
            text("experimental-enable-v2v3"),
            unless("v2-deprecation", &["gone"]),
            text("proxy-failure-wait"),
            text("proxy-refresh-interval"),
            text("proxy-dial-timeout"),
            text("proxy-write-timeout"),
            text("proxy-read-timeout"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "synod-etcd has neither feature gates nor downgrades",
        entries: &[
            text("feature-gates"),
            text("downgrade-check-time"),
            text("experimental-downgrade-check-time"),
        ],
    },
    Group {
        rule: Rule::Warn,
        reason: "etcd ignores it too",
        entries: &[
            switch("cluster-active-size", false),
            switch("cluster-remove-delay", false),
            switch("cluster-sync-interval", false),
            switch("force", false),
            switch("max-result-buffer", false),
            switch("max-retry-attempts", false),
            switch("peer-heartbeat-interval", false),
            switch("peer-election-timeout", false),
            switch("retry-interval", false),
            switch("snapshot", false),
            switch("v", false),
            switch("vv", false),
            switch("test.coverprofile", false),
            switch("test.outputdir", false),
        ],
    },
];
