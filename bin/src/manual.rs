//! `almandine man` and `almandine completions SHELL`, generated from the clap definition for packaging.

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, Command, value_parser};
use clap_complete::Shell;

use crate::{cli, print_error};

/// The subcommand names.
pub(crate) const NAMES: [&str; 2] = ["man", "completions"];

/// Runs the subcommand `name`, which must be one of [`NAMES`].
pub(crate) fn print(name: &OsString, args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut text = Vec::new();
    let written = if name == NAMES[0] {
        Command::new("almandine man")
            .about("Print the manual page in roff format.")
            .get_matches_from(std::iter::once(name.clone()).chain(args));
        clap_mangen::Man::new(cli::command()).render(&mut text)
    } else {
        let shell = Arg::new("SHELL")
            .required(true)
            .value_parser(value_parser!(Shell));
        let matches = Command::new("almandine completions")
            .about("Print a shell completion script.")
            .arg(shell)
            .get_matches_from(std::iter::once(name.clone()).chain(args));
        if let Some(shell) = matches.get_one::<Shell>("SHELL") {
            clap_complete::generate(*shell, &mut cli::command(), "almandine", &mut text);
        }
        Ok(())
    };
    match written.and_then(|()| io::stdout().write_all(&text)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&format!("Failed to write to standard output: {error}"));
            ExitCode::FAILURE
        }
    }
}
