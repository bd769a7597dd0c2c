//! State machines that keep their state on disk.
//!
//! To the executor, such a machine is one like any other, except that it knows where its commands end. With a
//! [checkpoint](super::snapshots), a leader that starts applies what the machine lacks, and nothing else.
//!
//! A machine that [can sync](DiskMachine::SYNC) is its own snapshot. For any other, snapshots and increments are written as
//! for a machine in memory, so trimming does not rest on its files.

mod answers;
mod home;
mod on_disk;

use std::error::Error;
use std::io::{Read, Write};
use std::path::Path;
use std::time::Duration;

use synod_paxos::{Context, Instance};

pub use self::home::{FOLDER, Home, temporary_folder, with_temporary_folder};
pub use self::on_disk::{OnDisk, Place};

/// Any error of a [`DiskMachine`].
pub type DiskError = Box<dyn Error + Send + Sync>;

/// See [`DiskMachine::SYNC`].
pub type DiskSync<View> = fn(&View) -> Result<(), DiskError>;

/// A replicated state machine whose state is on disk, and may be larger than the memory.
///
/// Each leader gives its machine a folder, and [`AnyStateMachine::on_disk`](crate::AnyStateMachine::on_disk) says how to
/// open it. As for a [`StateMachine`](crate::StateMachine), the result of a command may depend only on the state and on
/// the command. A command has up to [`LARGEST_COMMAND`](crate::LARGEST_COMMAND) bytes.
///
/// **The machine must store each command's changes together with its instance, atomically.** It need not sync them. A
/// crash may take its last commands away, and the member applies them again. It never gets a command that it has. If it has
/// lost many, it is restored from a snapshot, and neither role of the member answers meanwhile.
///
/// - A snapshot from another member is restored in the background. If the machine fails in that, the member keeps the file,
///   reports the error, and tries again after 2 to 30 seconds.
/// - Each backup needs room for one more copy of the state while it is made, and a member that fetches the state needs room
///   for two. [`Rescued`](crate::Rescued) and a restore make a copy below `TMPDIR`.
/// - A member that stops in order keeps its replies. After a crash, it lacks those since its last snapshot or orderly stop,
///   and a client that asks it again gets [`Answer::NotKept`](crate::Answer::NotKept).
///
/// [`TypedDiskMachine`](crate::TypedDiskMachine) has commands and replies of your own types.
///
/// ```
/// use std::io::{Read, Write};
/// use std::path::{Path, PathBuf};
/// use std::fs;
/// use synod::{AnyStateMachine, Context, DiskError, DiskMachine, Instance};
///
/// /// Counts bytes. Its file has the count, and the instance after the last command.
/// struct Counter(PathBuf);
///
/// impl Counter {
///     fn read(&self) -> Result<(u64, u64), DiskError> {
///         let text = if self.0.exists() { fs::read_to_string(&self.0)? } else { "0 0".into() };
///         let (count, applied) = text.split_once(' ').ok_or("the file is damaged")?;
///         Ok((count.parse()?, applied.parse()?))
///     }
/// }
///
/// impl DiskMachine for Counter {
///     const NAME: &str = "counter";
///     type View = (u64, u64);
///
///     fn applied(&self) -> Result<Instance, DiskError> {
///         Ok(Instance(self.read()?.1))
///     }
///
///     fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError> {
///         let (count, next) = (self.read()?.0 + command.len() as u64, self.0.with_extension("next"));
///         let mut file = fs::File::create(&next)?;
///         write!(file, "{count} {}", context.instance.next())?;
///         file.sync_all()?; // so that a power failure leaves no empty file
///         fs::rename(next, &self.0)?;
///         Ok(count.to_string().into_bytes())
///     }
///
///     fn view(&self) -> Result<(u64, u64), DiskError> {
///         self.read()
///     }
///
///     fn save((count, applied): &(u64, u64), to: &mut dyn Write) -> Result<(), DiskError> {
///         Ok(write!(to, "{count} {applied}")?)
///     }
///
///     fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError> {
///         Ok(std::io::copy(from, &mut fs::File::create(folder.join("count"))?).map(drop)?)
///     }
/// }
///
/// // For `Member::start`. Outside a member, the machine gets a temporary folder.
/// let mut machine = AnyStateMachine::on_disk(|folder| Ok(Counter(folder.join("count"))));
/// assert_eq!(machine.apply(b"abc").unwrap().to_string(), "'3'");
/// ```
pub trait DiskMachine: Send + 'static {
    /// The name of the state machine: see [`StateMachine::name`](crate::StateMachine::name).
    const NAME: &'static str;

    /// The newest version of behaviour that the machine implements: see
    /// [`StateMachine::version`](crate::StateMachine::version). Each command has its version in its [`Context`].
    const VERSION: u32 = 0;

    /// Whether the machine reads [`Context::time`].
    const READS_TIME: bool = false;

    /// A function that makes the state of a view durable, or a later state. With it, the machine is its own snapshot: the
    /// member syncs it every few megabytes of commands, and calls [`save`](DiskMachine::save) only for a backup, or for a
    /// member that is far behind.
    ///
    /// It runs on another thread while commands are applied. **Once it has returned, the log before that state may be
    /// deleted,** so no crash may take the machine back behind it. An error or a panic stops this member. A copy of the
    /// folder of a killed machine must open too, because that is how `recover` reads it.
    ///
    /// | | with `SYNC` | without |
    /// | --- | --- | --- |
    /// | beside the machine's files | the sessions; while a member lags, the primary keeps the log for it, up to the size of the state | snapshots: plan for four times the size of the machine's files, plus the commands that arrive while one is written |
    /// | `save` is called | for a backup, and for a member that lacks more than that log | each time that the commands are nearly as large as the state |
    /// | if the machine's files are lost | the member fetches the state from another | the member restores its own snapshot |
    ///
    /// A member converts its folder at the first start after you add `SYNC`, or take it out.
    const SYNC: Option<DiskSync<Self::View>> = None;

    /// The state at one moment, such as a read transaction. Later commands must neither change it nor wait for it.
    /// Snapshots are saved from views, and a [`Reader`](crate::Reader) gets them.
    type View: Send + Sync + 'static;

    /// The instance after that of the last command in the state, or `Instance(0)` if it has none.
    fn applied(&self) -> Result<Instance, DiskError>;

    /// Tells the active [version](DiskMachine::VERSION) after the machine is opened, and whenever it rises, for
    /// [`due`](DiskMachine::due) and for views. It must change nothing that is stored.
    fn upgrade(&mut self, _version: u32) {}

    /// Applies a command, and returns the reply to its client, of at most 32 KiB.
    ///
    /// Return an error only for a cause that is local, such as a full disk. **An error or a panic stops this member**,
    /// and the command is applied after its restart. So answer a bad command with a reply: an error would stop all
    /// members, again and again.
    fn apply(&mut self, context: Context, command: &[u8]) -> Result<Vec<u8>, DiskError>;

    /// Ends a batch of commands. A machine may apply a whole batch in one transaction, and commit it here.
    ///
    /// The member calls this after some commands, before it sends their replies, and before any other method but
    /// [`apply`](DiskMachine::apply). A batch lasts about 10 ms at most, plus its last command. An error or a panic stops
    /// this member. After an error of `apply`, the batch is not finished: the member drops the machine.
    fn finish_batch(&mut self) -> Result<(), DiskError> {
        Ok(())
    }

    /// The state as it is now. The member waits for this call, so it must be quick. After an error or a panic, the
    /// member goes on: a look fails, and a snapshot is tried again.
    fn view(&self) -> Result<Self::View, DiskError>;

    /// Writes the whole state of a view, with what [`applied`](DiskMachine::applied) needs. This runs on another thread
    /// while commands are applied. **Several saves may run at once**, such as a snapshot and a backup, so they must not
    /// share a scratch file. It must end once a write fails.
    fn save(view: &Self::View, to: &mut dyn Write) -> Result<(), DiskError>;

    /// Fills an empty folder from what [`save`](DiskMachine::save) has written, and closes its files. The member then
    /// syncs the files, renames the folder, and opens it. It must end once a read fails, which is how a member that
    /// stops interrupts it. After an error, the member tries again later.
    fn restore(folder: &Path, from: &mut dyn Read) -> Result<(), DiskError>;

    /// Answers a command that changes nothing: see [`StateMachine::query`](crate::StateMachine::query). Returns `None`
    /// for all other commands. After an error or a panic, the client gets [`Answer::Panicked`](crate::Answer::Panicked),
    /// and the member goes on.
    fn query(&self, _command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(None)
    }

    /// Does the same as [`query`](DiskMachine::query): see [`StateMachine::query_at`](crate::StateMachine::query_at).
    fn query_at(&self, context: Context, command: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let _ = context;
        self.query(command)
    }

    /// See [`StateMachine::accepts`](crate::StateMachine::accepts).
    fn accepts(_command: &[u8]) -> bool {
        true
    }

    /// Returns a checksum of the state in a view: see [`StateMachine::digest`](crate::StateMachine::digest). Take it of
    /// the contents, because the files of equal states may differ. This runs on another thread while commands are
    /// applied. An error is reported, and does not stop the member.
    fn digest(_view: &Self::View) -> Result<Option<u64>, DiskError> {
        Ok(None)
    }

    /// See [`StateMachine::bump_revision`](crate::StateMachine::bump_revision). The machine is opened in a temporary
    /// folder for this, and saved from a new [`view`](DiskMachine::view) afterwards.
    fn bump_revision(&mut self, _by: u64) -> Result<Option<u64>, DiskError> {
        Ok(None)
    }

    /// See [`StateMachine::due`](crate::StateMachine::due).
    fn due(&self, _time: Duration) -> Option<Vec<u8>> {
        None
    }

    /// See [`StateMachine::elected`](crate::StateMachine::elected).
    fn elected(&self, _member: &str) -> Option<Vec<u8>> {
        None
    }

    /// See [`StateMachine::admits_clients`](crate::StateMachine::admits_clients).
    fn admits_clients(&self) -> bool {
        true
    }
}
