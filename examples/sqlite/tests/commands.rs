//! What commands do and what is refused, on one database.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use synod::{Context, DiskMachine, Instance};
use synod_sqlite::{Sqlite, Value, View, command};

/// A state machine in a temporary folder.
struct Database {
    machine: Sqlite,
    folder: PathBuf,
    version: u32,
}

impl Database {
    fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "synod-sqlite-test-{}-{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let folder = std::env::temp_dir().join(name);
        fs::create_dir(&folder).unwrap();
        Database { machine: Sqlite::open(&folder).unwrap(), folder, version: Sqlite::VERSION }
    }

    fn run(&mut self, command: impl AsRef<[u8]>) -> String {
        let mut context = Context::new(self.machine.applied().unwrap(), Duration::ZERO);
        context.version = self.version;
        String::from_utf8(self.machine.apply(context, command.as_ref()).unwrap()).unwrap()
    }

    fn restart(&mut self) {
        self.machine = Sqlite::open(&self.folder).unwrap();
    }

    fn digest(&self) -> u64 {
        Sqlite::digest(&self.machine.view().unwrap()).unwrap().unwrap()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

#[test]
fn a_refused_command_has_no_effect_and_says_why() {
    let mut db = Database::new();
    db.run("CREATE TABLE t (a UNIQUE, at DEFAULT CURRENT_TIMESTAMP); INSERT INTO t VALUES (1, 0)");
    let before = db.digest();
    for (sql, why) in [
        ("SELECT random()", "random()"),
        ("SELECT ChAnGeS()", "changes()"),
        ("INSERT INTO t (a) VALUES (3)", "current_timestamp()"),
        (
            "CREATE TABLE u (a DEFAULT (sqlite_version())); INSERT INTO u DEFAULT VALUES",
            "sqlite_version()",
        ),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (random() > 0)", "random()"),
        ("ALTER TABLE t ADD CHECK (datetime('now') > '2030')", "datetime()"),
        ("ALTER TABLE t ADD COLUMN b DEFAULT 1 CHECK (total_changes() > 0)", "logic error"),
        ("ALTER TABLE t ADD COLUMN b DEFAULT (random())", "non-constant default"),
        ("ALTER TABLE t ADD COLUMN b AS (unixepoch())", "generated columns"),
        ("CREATE INDEX i ON t (julianday('now'))", "index expressions"),
        ("CREATE VIEW v AS SELECT random(); SELECT * FROM v", "random()"),
        (
            "CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT last_insert_rowid(); END; DELETE FROM t",
            "last_insert",
        ),
        ("CREATE TEMP TABLE u (a)", "temporary"),
        ("CREATE TABLE temp.u (a)", "temporary"),
        ("CREATE TABLE \"TEMP\".u AS SELECT 1", "temporary"),
        ("CREATE VIEW temp.v AS SELECT 1", "temporary"),
        ("CREATE TRIGGER temp.g AFTER INSERT ON main.t BEGIN SELECT 1; END", "temporary"),
        ("ANALYZE temp", "temporary"),
        ("INSERT INTO t (rowid, at) VALUES (9223372036854775807, 0)", "largest rowid"),
        ("INSERT INTO t (rowid, at) VALUES (9223372036854775806, 0), (NULL, 0)", "largest rowid"),
        ("UPDATE t SET rowid = 9223372036854775807 WHERE a = 1", "largest rowid"),
        ("SELECT count(*) FROM dbstat", "dbstat"),
        ("SELECT file FROM pragma_database_list", "PRAGMA"),
        ("PRAGMA user_version = 7", "PRAGMA"),
        ("EXPLAIN SELECT * FROM t", "EXPLAIN"),
        ("INSERT OR ROLLBACK INTO t VALUES (1, 0)", "UNIQUE"),
        ("COMMIT", "one transaction"),
        ("VACUUM", "within a transaction"),
        ("ATTACH ':memory:' AS other", "ATTACH"),
        ("CREATE TABLE u (a INTEGER PRIMARY KEY AUTOINCREMENT)", "AUTOINCREMENT"),
        ("\0INSERT INTO t VALUES (3, 0)", "zero byte"),
        ("SELECT zeroblob(1e9)", "too big"),
        ("SELECT zeroblob(20000); SELECT zeroblob(20000)", "32 KiB"),
        ("WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n) SELECT i FROM n", "32 KiB"),
    ] {
        let reply = db.run(format!("INSERT INTO t VALUES (2, 0); {sql}"));
        assert!(reply.starts_with("error: ") && reply.contains(why), "{sql}: {reply}");
        assert_eq!(db.digest(), before, "{sql}");
    }
    assert_eq!(db.run("SELECT count(*) FROM temp.sqlite_schema"), "0\n");
}

/// A later SQLite may have more functions.
#[test]
fn each_function_is_deterministic_or_refused() {
    const DETERMINISTIC: i64 = 0x800;
    /// These need a virtual table, or only compute with their arguments. Extensions cannot be loaded.
    const HARMLESS: [&str; 16] = [
        "bm25",
        "fts5",
        "fts5_get_locale",
        "fts5_insttoken",
        "fts5_locale",
        "highlight",
        "load_extension",
        "match",
        "matchinfo",
        "offsets",
        "optimize",
        "rtreecheck",
        "rtreedepth",
        "rtreenode",
        "snippet",
        "sqlite_log",
    ];
    let plain = rusqlite::Connection::open_in_memory().unwrap();
    let sql =
        "SELECT name, max(narg, 0) FROM pragma_function_list WHERE type = 's' AND flags & ? = 0";
    let mut functions = plain.prepare(sql).unwrap();
    let functions =
        functions.query_map([DETERMINISTIC], |row| Ok((row.get(0)?, row.get(1)?))).unwrap();
    let functions: Vec<(String, u8)> = functions.map(Result::unwrap).collect();
    assert!(functions.iter().any(|(name, _)| name == "random"));
    let mut db = Database::new();
    for (name, arguments) in functions.iter().filter(|(name, _)| !HARMLESS.contains(&name.as_str()))
    {
        let reply =
            db.run(format!("SELECT \"{name}\"({})", vec!["1"; usize::from(*arguments)].join(", ")));
        assert_eq!(reply, format!("error: {name}() is not deterministic"));
    }
}

#[test]
fn ordinary_migrations_work() {
    let mut db = Database::new();
    for sql in [
        "\u{feff}CREATE TABLE t (a, b);\r\nINSERT INTO t VALUES (1, 2); -- as an editor saves it",
        "ALTER TABLE t ADD COLUMN c INT DEFAULT 0 CHECK (c >= 0)",
        "ALTER TABLE t ADD COLUMN d AS (a + b) NOT NULL",
        "ALTER TABLE t ADD CONSTRAINT positive CHECK (a > 0)",
        "CREATE VIEW v AS SELECT a FROM t; CREATE INDEX i ON t (abs(a)); ANALYZE; REINDEX",
        "ALTER TABLE t RENAME COLUMN a TO e; ALTER TABLE t DROP COLUMN d; ALTER TABLE t RENAME TO u",
        "DROP VIEW v; DROP INDEX i; ALTER TABLE u ADD z; CREATE TABLE w (at DEFAULT CURRENT_TIMESTAMP)",
    ] {
        assert_eq!(db.run(sql), "", "{sql}");
    }
    assert_eq!(db.run("SELECT * FROM u"), "1|2|0|NULL\n");
    assert!(db.run("ALTER TABLE u ADD COLUMN f DEFAULT 0 CHECK (f > 0)").contains("CHECK"));
}

#[test]
fn a_restart_does_not_change_the_plan_of_a_query() {
    const TABLE: &str =
        "CREATE TABLE t (a, b); CREATE INDEX by_a ON t (a); CREATE INDEX by_b ON t (b)";
    const ROWS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 500) \
                        INSERT INTO t SELECT i, 1 FROM n";
    const PLAN: &str = "EXPLAIN QUERY PLAN SELECT * FROM t WHERE a = 1 AND b = 1";
    const STATISTICS: &str =
        "INSERT INTO sqlite_stat1 VALUES ('t', 'by_a', '500 1'), ('t', 'by_b', '500 500')";
    let rolled_back = format!("{ROWS}; ANALYZE; SELECT a mistake FROM nowhere");
    for commands in [[TABLE, STATISTICS], [STATISTICS, TABLE], [TABLE, &rolled_back]] {
        let plan_after_restart = |version| {
            let mut db = Database::new();
            db.version = version;
            db.run("ANALYZE");
            commands.iter().for_each(|sql| drop(db.run(sql)));
            let before = db.run(PLAN);
            db.restart();
            before == db.run(PLAN)
        };
        assert_eq!([0, 1].map(plan_after_restart), [false, true], "{commands:?}");
    }
}

#[test]
fn parameters_are_bound_in_order() {
    let mut db = Database::new();
    let values =
        [Value::Text("it's\0".into()), Value::Blob(vec![0, 255]), Value::Real(0.5), Value::Null];
    let sql = "CREATE TABLE t (a, b); INSERT INTO t VALUES (?, ?); INSERT INTO t VALUES (?2, ?1)";
    assert!(db.run(command(sql, &values[1..])).contains("parameters"));
    assert!(db.run(command("SELECT ?", &values)).contains("more values"));
    assert_eq!(db.run(command(sql, &values)), "");
    assert_eq!(db.run("SELECT hex(a), quote(b) FROM t"), "6974277300|X'00FF'\n|0.5\n");
    let read = db.machine.query(&command("SELECT ? + 1", &[Value::Integer(6)])).unwrap();
    assert_eq!(read.as_deref(), Some(&b"7\n"[..]));
}

#[test]
fn a_long_command_takes_no_longer_than_its_parts() {
    let mut db = Database::new();
    let statements = "SELECT 1 WHERE 0;".repeat(3_000);
    let comment = format!("/*{}*/", " ".repeat(2_000_000));
    let mut time = |sql: String| {
        let once = |_| {
            let began = Instant::now();
            assert_eq!(db.run(&sql), "");
            began.elapsed()
        };
        (0..3).map(once).min().unwrap()
    };
    let comment_first = time(format!("{comment}{statements}"));
    let comment_last = time(format!("{statements}{comment}"));
    assert!(comment_last < 4 * comment_first, "{comment_last:?}, and {comment_first:?}");
}

#[test]
fn a_log_of_version_0_replays_as_it_was_written() {
    let mut db = Database::new();
    db.version = 0;
    for (sql, reply) in [
        ("CREATE TABLE t (a); CREATE TABLE temp.s (a); INSERT INTO s VALUES (1)", ""),
        ("INSERT INTO t SELECT a FROM s;\0INSERT INTO t VALUES (2)", ""),
        ("ALTER TABLE t ADD COLUMN b DEFAULT 0 CHECK (b >= 0)", "error: not authorized"),
        ("INSERT INTO t (rowid, a) VALUES (9223372036854775807, sqlite_version() > '3')", ""),
        ("SELECT random()", "error: random() is not deterministic"),
        ("SELECT a FROM t", "1\n1\n"),
    ] {
        assert_eq!(db.run(sql), reply, "{sql}");
    }
    assert!(db.run(command("DELETE FROM t", &[])).starts_with("error: "));
    db.version = 1;
    assert_eq!(db.run("SELECT a FROM s"), "error: no such table: s");
    assert_eq!(db.run("DELETE FROM t WHERE rowid > 1 RETURNING a"), "1\n");
}

#[test]
fn the_digest_depends_on_the_contents_and_not_on_the_file() {
    const SCHEMA: &str =
        "CREATE TABLE \"a \"\"b\" (a, b AS (a + 1)); CREATE TABLE k (a PRIMARY KEY) WITHOUT ROWID;
        CREATE TABLE t (a); INSERT INTO t VALUES (1)";
    let digest_after = |sql: &str| {
        let mut db = Database::new();
        assert_eq!(db.run(format!("{SCHEMA}; {sql}")), "");
        db.digest()
    };
    let plain = digest_after("");
    assert_eq!(
        digest_after("INSERT INTO t VALUES (zeroblob(99999)); DELETE FROM t WHERE rowid = 2"),
        plain
    );
    for change in [
        "UPDATE t SET a = '1'",
        "UPDATE t SET rowid = 2",
        "INSERT INTO k VALUES (1)",
        "INSERT INTO \"a \"\"b\" SELECT a FROM t; DELETE FROM t",
        "ALTER TABLE t ADD CHECK (a > 0)",
    ] {
        assert_ne!(digest_after(change), plain, "{change}");
    }
}

#[test]
fn a_reader_that_always_holds_a_view_lets_the_wal_start_again() {
    let length = |view: &View| -> i64 {
        view.0
            .lock()
            .unwrap()
            .db
            .query_one("SELECT sum(length(a)) FROM t", [], |row| row.get(0))
            .unwrap()
    };
    let mut db = Database::new();
    db.run("CREATE TABLE t (a); INSERT INTO t VALUES (zeroblob(500000))");
    let mut view = db.machine.view().unwrap();
    for bytes in 500_000..500_030 {
        db.run(format!("UPDATE t SET a = zeroblob({bytes} + 1)"));
        assert_eq!(length(&view), bytes, "the view stays as it was");
        view = db.machine.view().unwrap();
        assert!(fs::metadata(db.folder.join("db.sqlite-wal")).unwrap().len() < 6 << 20);
    }
}

#[test]
fn a_saved_state_is_restored_whole() {
    let mut db = Database::new();
    db.run("CREATE TABLE t (a); INSERT INTO t VALUES (printf('%.*c', 3000000, 'x'))");
    let mut saved = Vec::new();
    Sqlite::save(&db.machine.view().unwrap(), &mut saved).unwrap();
    let mut other = Database::new();
    let folder = other.folder.join("restored");
    fs::create_dir(&folder).unwrap();
    Sqlite::restore(&folder, &mut saved.as_slice()).unwrap();
    other.machine = Sqlite::open(&folder).unwrap();
    assert_eq!((other.digest(), other.machine.applied().unwrap()), (db.digest(), Instance(1)));
}
