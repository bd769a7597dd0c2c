//! A program that answers the explorer's questions without a server. The program reads one question as JSON from
//! standard input. The answer goes to standard output, and an error goes to standard error. When this program is
//! compiled to WebAssembly, it answers the page's questions inside the browser.

use std::io::{self, Read, Write};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut question = Vec::new();
    let read = io::stdin().read_to_end(&mut question);
    let answer = read.map_err(|cause| cause.to_string()).and_then(|_| {
        synod_systems::explorer::questions::reply(&question).map_err(|cause| cause.to_string())
    });
    let written = answer
        .and_then(|answer| io::stdout().write_all(&answer).map_err(|cause| cause.to_string()));
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(cause) => {
            eprint!("{cause}");
            ExitCode::FAILURE
        }
    }
}
