//! Line editing, with history and completion of command names.

use std::path::PathBuf;

use anyhow::{Error, Result};
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Context, Editor};

use super::Words;
use crate::output;

const HISTORY_FILE: &str = ".almandine_history";
/// A line that contains any of these may hold a credential, and stays out of the history.
const SENSITIVE: [&str; 4] = ["auth", "pass", "secret", "setuser"];

pub(super) struct Prompt {
    editor: Editor<CommandNames, FileHistory>,
    history: Option<PathBuf>,
}

struct CommandNames(Vec<String>);

impl Completer for CommandNames {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = line[..cursor].to_lowercase();
        let names = self.0.iter().filter(|it| {
            it.strip_prefix(&typed)
                .is_some_and(|rest| !rest.contains(' '))
        });
        Ok((0, names.map(|it| it.to_uppercase()).collect()))
    }
}

impl rustyline::hint::Hinter for CommandNames {
    type Hint = String;
}
impl rustyline::highlight::Highlighter for CommandNames {}
impl rustyline::validate::Validator for CommandNames {}
impl rustyline::Helper for CommandNames {}

impl Prompt {
    pub(super) fn new(mut names: Vec<String>) -> Result<Prompt> {
        names.sort_unstable();
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .history_ignore_space(true);
        let mut editor = Editor::with_config(config.build())?;
        editor.set_helper(Some(CommandNames(names)));
        let history = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
        if let Some(path) = history.as_ref().filter(|it| it.exists())
            && let Err(error) = editor.load_history(path)
        {
            output::error(&Error::new(error).context("cannot read the history"));
        }
        Ok(Prompt { editor, history })
    }

    /// Returns the next commands, several if they were pasted, or `None` when the user quits.
    pub(super) fn read(&mut self, label: &str) -> Result<Option<Vec<Words>>> {
        loop {
            let line = match self
                .editor
                .readline(&format!("{}> ", output::printable(label)))
            {
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => return Ok(None),
                line => line?,
            };
            if let Err(error) = self.remember(&line) {
                self.history = None;
                output::error(&error.context("the history is not saved"));
            }
            match line
                .lines()
                .map(|it| Words::parse(it.as_bytes()))
                .collect::<Result<Vec<_>>>()
            {
                Ok(all) if all.first().is_some_and(|it| it.is_any(&["quit", "exit"])) => {
                    return Ok(None);
                }
                Ok(all) => return Ok(Some(all)),
                Err(error) => output::error(&error),
            }
        }
    }

    fn remember(&mut self, line: &str) -> Result<()> {
        let lower = line.to_lowercase();
        if !SENSITIVE.iter().any(|it| lower.contains(it))
            && self.editor.add_history_entry(line)?
            && let Some(path) = &self.history
        {
            self.editor.append_history(path)?;
        }
        Ok(())
    }
}
