//! `almandine service`: runs a node as a Windows service.

use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, iter};

use almandine_platform::fs::canonicalize;
use almandine_platform::service::{self, Definition};
use almandine_storage::formats::disk::parent;

use crate::cli::{self, EarlyExit};
use crate::{fail, print_line, startup};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Register a node that starts at boot and restarts after a crash
    Install {
        /// Configuration file. A relative `dir` starts at this file's directory
        file: PathBuf,
        #[command(flatten)]
        service: Name,
    },
    /// Stop the node and remove the service. Its files stay
    Uninstall(Name),
    /// The command that the service manager starts
    #[command(hide = true)]
    Run { file: PathBuf, output: PathBuf },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Name {
    /// Name of the service; each node on a host needs a different one
    #[arg(long, default_value = "almandine", value_parser = parse_name)]
    name: String,
}

/// The name becomes part of an account name and of a file name.
fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_plain = name
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    match is_plain && (1..=64).contains(&name.len()) {
        true => Ok(name.to_owned()),
        false => Err("use 1 to 64 letters, digits, hyphens and underscores"),
    }
}

type Outcome = Result<ExitCode, Box<dyn Error>>;

impl Action {
    pub(crate) fn run(self) -> ExitCode {
        let (verb, outcome) = match self {
            Action::Install { file, service } => ("install", install(&file, &service.name)),
            Action::Uninstall(service) => ("uninstall", uninstall(&service.name)),
            Action::Run { file, output } => ("run", run(file, &output)),
        };
        outcome.unwrap_or_else(|error| {
            let advice = match error.downcast_ref().map(io::Error::kind) {
                Some(ErrorKind::PermissionDenied) => "; run this as an administrator",
                _ => "",
            };
            fail(&format!("Cannot {verb} the service: {error}{advice}"))
        })
    }
}

fn install(file: &Path, name: &str) -> Outcome {
    let file = canonicalize(file).map_err(|error| format!("{}: {error}", file.display()))?;
    env::set_current_dir(parent(&file))?;
    let config = cli::parse(iter::once(file.clone().into())).map_err(|error| match error {
        EarlyExit::Usage(error) => error.to_string(),
        EarlyExit::Configuration(reason) => reason,
    })?;
    startup::prepare(&config.params, &config.renames, &config.accounts)?;
    let dir = Path::new(&config.params.dir);
    if dir.parent().is_none() || canonicalize(&env::current_exe()?)?.starts_with(dir) {
        return Err(format!(
            "it could modify everything in {}; set dir to a directory for the data alone",
            dir.display()
        )
        .into());
    }
    let output = dir.join(format!("{name}-service.log"));
    service::install(&Definition {
        name: name.to_owned(),
        arguments: vec![
            "service".into(),
            "run".into(),
            file.clone().into(),
            output.clone().into(),
        ],
        writable: dir.to_owned(),
        readable: file,
    })?;
    print_line(&format!(
        "Installed the service {name}. Its output goes to {}.",
        output.display()
    ));
    print_line(&format!(
        "It starts at boot. To start it now, run: net start {name}"
    ));
    Ok(ExitCode::SUCCESS)
}

fn uninstall(name: &str) -> Outcome {
    service::uninstall(name)?;
    print_line(&format!("Removed the service {name}."));
    Ok(ExitCode::SUCCESS)
}

fn run(file: PathBuf, output: &Path) -> Outcome {
    service::connect(File::options().create(true).append(true).open(output)?)?;
    env::set_current_dir(parent(&file))?;
    match crate::start(vec![file.into()]) {
        code if code == ExitCode::SUCCESS => service::exit(0),
        code => Ok(code),
    }
}
