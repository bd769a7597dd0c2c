//! Where the log goes, by `--log-outputs`.

use std::fs::File;
use std::io::{self, Write};

pub struct LogOutputs(Vec<Box<dyn Write + Send>>);

impl LogOutputs {
    /// Opens each output of a list with commas. Lines are appended to a file, so that logrotate can truncate it.
    pub fn open(list: &str) -> Result<Self, String> {
        let mut names: Vec<&str> =
            list.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
        // systemd takes the standard error into its journal.
        for name in names.iter_mut().filter(|it| matches!(**it, "default" | "systemd/journal")) {
            *name = "stderr";
        }
        names.sort_unstable();
        names.dedup();
        let open = |name: &str| -> Result<Box<dyn Write + Send>, String> {
            match name {
                "stderr" => Ok(Box::new(io::stderr())),
                "stdout" => Ok(Box::new(io::stdout())),
                path => match File::options()
                    .create(true)
                    .append(true)
                    .open(path.trim_prefix("file://"))
                {
                    Ok(file) => Ok(Box::new(file)),
                    Err(why) => Err(format!("--log-outputs: cannot open {path}: {why}")),
                },
            }
        };
        names.into_iter().map(open).collect::<Result<_, _>>().map(LogOutputs)
    }
}

impl Write for LogOutputs {
    /// An output that fails does not keep the line from the others.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let results = self.0.iter_mut().map(|output| output.write_all(line));
        results.fold(Ok(()), Result::and).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(Write::flush)
    }
}
