//! `transcripts`: runs transcript tests, or updates them with a server's replies.
//!
//! A transcript is a text file of commands and their expected replies.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use almandine_tests::process::{Server, ServerBuilder};
use almandine_tests::resp::Protocol;
use almandine_tests::transcript::{Report, Runner, find_transcripts};
use clap::Args;

use super::Failure;

/// Runs transcripts, or records their replies
#[derive(Args)]
pub(super) struct Transcripts {
    /// Files or directories
    #[arg(required = true)]
    paths: Vec<String>,
    /// The server to run instead of Almandine
    #[arg(long)]
    server: Option<PathBuf>,
    /// 2 or 3; the default is both
    #[arg(long)]
    resp: Option<u8>,
    /// Records the server's replies in the files
    #[arg(long)]
    update: bool,
    /// Marks the sections that the server matches
    #[arg(long)]
    confirm: bool,
}

pub(super) fn run(args: Transcripts) -> Result<ExitCode, Failure> {
    let server = match args.server {
        Some(path) => Server::at(path),
        None => Server::Almandine,
    };
    let protocols = match args.resp {
        None => Protocol::BOTH.to_vec(),
        Some(2) => vec![Protocol::Resp2],
        Some(3) => vec![Protocol::Resp3],
        Some(other) => return Err(format!("--resp {other}: expected 2 or 3")),
    };
    let files = files(&args.paths)?;
    let mut runner = Runner::open(ServerBuilder::new(server)).map_err(|error| error.to_string())?;
    if args.update {
        rewrite(&files, |file| runner.rewrite_file(file))?;
    }
    if args.confirm {
        rewrite(&files, |file| runner.confirm_file(file))?;
    }
    let mut report = Report::default();
    for protocol in protocols {
        for file in &files {
            runner.run_file(file, protocol, &mut report);
        }
    }
    eprintln!("{report} ({})", runner.identity());
    Ok(match report.failures.is_empty() {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

fn files(paths: &[String]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        let found =
            find_transcripts(Path::new(path)).map_err(|error| format!("{path}: {error}"))?;
        files.extend(found);
    }
    match files.is_empty() {
        true => Err("no transcript files found".to_owned()),
        false => Ok(files),
    }
}

fn rewrite(
    files: &[PathBuf],
    mut change: impl FnMut(&Path) -> std::io::Result<bool>,
) -> Result<(), Failure> {
    for file in files {
        match change(file) {
            Ok(true) => eprintln!("rewritten: {}", file.display()),
            Ok(false) => {}
            Err(error) => return Err(format!("{}: {error}", file.display())),
        }
    }
    Ok(())
}
