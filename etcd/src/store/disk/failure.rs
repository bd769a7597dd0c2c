//! What happens if the disk fails, or has damage.
//!
//! No caller could go on, so a read or a commit that fails does not return: it unwinds. From then on the store takes no
//! command. A running member has a handler, which ends it at once.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook, take_hook};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, OnceLock};
use std::{fmt, io};

use crate::Error;

thread_local! {
    /// The file that redb is working on in this thread.
    static IN_USE: RefCell<Option<Arc<PathBuf>>> = const { RefCell::new(None) };
}

/// Calls the handler as soon as redb panics, before anything unwinds: one of its destructors may meet the same damage, and
/// that aborts the process.
pub fn handle_panics(handler: fn(&str)) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let hook = take_hook();
        set_hook(Box::new(move |panic| {
            hook(panic);
            if let Ok(Some(file)) = IN_USE.try_with(RefCell::take) {
                handler(&in_words(&file, &Damaged));
            }
        }));
    });
}

fn in_words(file: &Path, why: &dyn fmt::Display) -> String {
    format!("cannot use {}: {why}", file.display())
}

#[derive(Debug)]
pub struct Damaged;

impl fmt::Display for Damaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it is damaged")
    }
}

impl std::error::Error for Damaged {}

#[derive(Debug, Default)]
pub struct Failure {
    file: Arc<PathBuf>,
    first: OnceLock<String>,
    handler: OnceLock<fn(&str)>,
}

impl Failure {
    pub fn of(file: PathBuf) -> Self {
        Failure { file: Arc::new(file), ..Failure::default() }
    }

    pub fn set_handler(&self, handler: fn(&str)) {
        self.handler.get_or_init(|| handler);
    }

    pub fn check(&self) -> Result<(), Error> {
        self.first.get().map_or(Ok(()), |words| Err(words.as_str().into()))
    }

    pub fn raise(&self, why: &Error) -> ! {
        let words = self.first.get_or_init(|| in_words(&self.file, why));
        if let Some(handler) = self.handler.get() {
            handler(words);
        }
        resume_unwind(Box::new(io::Error::other(words.clone())))
    }

    /// Runs a call of redb, which may panic at a damaged page.
    #[inline]
    pub fn guard<T>(&self, call: impl FnOnce() -> Result<T, Error>) -> T {
        let outer = IN_USE.replace(Some(Arc::clone(&self.file)));
        let outcome = catch_unwind(AssertUnwindSafe(call));
        IN_USE.set(outer);
        match outcome {
            Ok(Ok(value)) => value,
            Ok(Err(why)) => self.raise(&why),
            Err(_) => self.raise(&Damaged.into()),
        }
    }

    /// Runs work that uses the store, and returns its failure as an error. Other panics go on.
    pub fn catch<T>(&self, work: impl FnOnce() -> T) -> Result<T, Error> {
        self.check()?;
        catch_unwind(AssertUnwindSafe(work)).map_err(|panic| match self.check() {
            Ok(()) => resume_unwind(panic),
            Err(why) => why,
        })
    }
}
