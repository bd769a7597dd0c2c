//! The simulator finds the mistakes that a state machine on disk invites.

mod bank;

use std::io::{Read, Write};
use std::path::Path;

use synod::lab::Simulation;
use synod::{AnyStateMachine, Context, DiskError, DiskMachine, Instance};
use synod_sqlite::{Sqlite, View};

/// It reports its last instance, and not the one after it.
const OFF_BY_ONE: u8 = 0;
/// It saves its main file, which lacks what is still in the write-ahead log.
const COPIES_THE_FILE: u8 = 1;
/// It answers a bad command with words that it has from outside the state.
const NAMES_ITS_FILE: u8 = 2;
/// It counts bad commands in memory, and writes that number to the database.
const REMEMBERS: u8 = 3;

struct Faulty<const FAULT: u8>(Sqlite, u64);

impl<const FAULT: u8> DiskMachine for Faulty<FAULT> {
    const NAME: &str = Sqlite::NAME;
    const VERSION: u32 = Sqlite::VERSION;
    type View = View;

    fn applied(&self) -> Result<Instance, DiskError> {
        Ok(Instance(self.0.applied()?.0.saturating_sub((FAULT == OFF_BY_ONE).into())))
    }

    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
        let mut reply = self.0.apply(context, command)?;
        match FAULT {
            NAMES_ITS_FILE if reply.starts_with(b"error") => {
                reply.extend(self.0.db.path().unwrap_or_default().bytes());
            }
            REMEMBERS if reply.starts_with(b"error") => self.1 += 1,
            REMEMBERS => {
                let sql = format!("UPDATE moves SET amount = {} WHERE rowid = 1", self.1);
                self.0.apply(context, sql.as_bytes())?;
            }
            _ => {}
        }
        Ok(reply)
    }

    fn query(&self, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.0.query(command)
    }

    fn view(&self) -> Result<View, DiskError> {
        self.0.view()
    }

    fn save(view: &View, to: &mut dyn Write) -> Result<(), DiskError> {
        if FAULT == COPIES_THE_FILE {
            let file = view.0.lock().unwrap().db.path().unwrap().to_owned();
            return Ok(to.write_all(&std::fs::read(file)?)?);
        }
        Sqlite::save(view, to)
    }

    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
        Sqlite::restore(folder, from)
    }
}

fn is_found<const FAULT: u8>() {
    let machine = AnyStateMachine::on_disk(|folder| Ok(Faulty::<FAULT>(Sqlite::open(folder)?, 0)));
    let simulation = Simulation::new(bank::Bank(machine)).comparing([bank::BALANCES]);
    println!("{}", simulation.run(0..20).unwrap_err());
}

#[test]
fn an_instance_that_is_off_by_one() {
    is_found::<OFF_BY_ONE>();
}

#[test]
fn a_snapshot_that_lacks_commands() {
    is_found::<COPIES_THE_FILE>();
}

#[test]
fn a_reply_that_differs_between_members() {
    is_found::<NAMES_ITS_FILE>();
}

#[test]
fn state_that_is_only_in_memory() {
    is_found::<REMEMBERS>();
}
