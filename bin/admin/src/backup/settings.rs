//! The users, roles and cluster-wide parameters in a backup.

use almandine_catalog::params::{DATABASE_LIMITS, DATABASE_POLICIES};
use almandine_protocol::Value;
use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize};

use crate::client::{Connection, Connector, ErrorReply, Fields, field};
use crate::deployment::{Deployment, Mode, Role, optional};
use crate::output;

const ROLE_RESET: &str = "resetkeys resetchannels alldbs clearselectors";

/// Each entry is a command that creates one setting, quoted as for `almandine cli`. Passwords are hashed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings(Vec<String>);

impl Settings {
    /// Reads them from one node, a primary if possible. Warns and returns `None` if the user may not.
    pub(crate) fn read(connector: &Connector, deployment: &Deployment) -> Result<Option<Settings>> {
        let mut result = Err(anyhow!("no node is reachable"));
        for node in deployment
            .primaries()
            .chain(&deployment.nodes)
            .filter(|it| it.info.is_ok())
        {
            result = result.or_else(|_| {
                Settings::read_from(&mut connector.connect(&node.address)?, deployment.mode)
            });
        }
        match result {
            Err(error) if ErrorReply::of(&error).is_some() => {
                output::line(format!(
                    "warning: users and settings are left out: {error:#}"
                ));
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn read_from(connection: &mut Connection, mode: Mode) -> Result<Settings> {
        let mut settings = Settings::default();
        let lines = connection
            .call(&["ACL", "LIST"])?
            .elements()
            .unwrap_or_default();
        // Users refer to roles.
        for (kind, command, reset) in [
            ("role", "SETROLE", ROLE_RESET),
            ("user", "SETUSER", "reset"),
        ] {
            for line in lines.iter().filter_map(Value::bytes) {
                let mut words = line.split(|&byte| byte == b' ').filter(|it| !it.is_empty());
                if words.next() == Some(kind.as_bytes())
                    && let Some(name) = words.next()
                {
                    settings.push(
                        [b"ACL", command.as_bytes(), name]
                            .into_iter()
                            .chain(reset.split(' ').map(str::as_bytes))
                            .chain(words),
                    );
                }
            }
        }
        if mode == Mode::Standalone {
            settings.read_database_settings(connection)?;
        } else {
            for entry in connection
                .call(&["CLUSTER", "SETTINGS", "LIST"])?
                .elements()
                .unwrap_or_default()
            {
                match ["kind", "name", "value"]
                    .map(|name| field(&entry, name).and_then(Value::bytes))
                {
                    [Some(b"parameter"), Some(name), Some(value)] => {
                        settings.push([b"CONFIG", b"SET".as_slice(), name, value])
                    }
                    [Some(b"library"), _, Some(code)] => {
                        settings.push([b"FUNCTION", b"LOAD".as_slice(), b"REPLACE", code])
                    }
                    [Some(b"option"), Some(b"propagate"), Some(value)] => {
                        settings.push([b"PROPAGATE", value])
                    }
                    _ => {}
                }
            }
        }
        Ok(settings)
    }

    /// A standalone server has no cluster-wide parameters, but these belong to its data.
    fn read_database_settings(&mut self, connection: &mut Connection) -> Result<()> {
        let reply =
            optional(connection.call(&["CONFIG", "GET", DATABASE_POLICIES, DATABASE_LIMITS]))?;
        let values = reply.map(Fields::from_pairs).unwrap_or_default();
        for (name, value) in values.iter().filter(|(_, value)| !value.is_empty()) {
            self.push(["CONFIG", "SET", name, value].map(str::as_bytes));
        }
        Ok(())
    }

    fn push<'a>(&mut self, words: impl IntoIterator<Item = &'a [u8]>) {
        self.0
            .push(Vec::from_iter(words.into_iter().map(output::word)).join(" "));
    }

    /// Whether there is more than the default user.
    pub(crate) fn is_worth_restoring(&self) -> bool {
        self.0
            .iter()
            .any(|it| !it.starts_with("ACL SETUSER default "))
    }

    /// Applies every setting that the target accepts, and fails afterwards if it has refused one.
    pub(crate) fn restore(&self, connector: &Connector, deployment: &Deployment) -> Result<()> {
        let (prefix, nodes): (&[&[u8]], Vec<_>) = match deployment.mode {
            Mode::Standalone => (&[], deployment.nodes.iter().collect()),
            _ => (
                &[b"CLUSTER", b"SETTINGS"],
                deployment.primaries().take(1).collect(),
            ),
        };
        let mut connections = nodes
            .iter()
            .map(|it| connector.connect(&it.address))
            .collect::<Result<Vec<_>>>()?;
        let (in_use, mut restored, mut refused) = (users_in_use(connector, deployment)?, 0, 0);
        for line in &self.0 {
            let words = almandine_catalog::params::conf::split(line.as_bytes())
                .ok()
                .context("a setting is damaged")?;
            let words = Vec::from_iter(words.iter().map(Vec::as_slice));
            match words[..] {
                [b"ACL", b"SETUSER", name, ..] if in_use.iter().any(|it| it.as_bytes() == name) => {
                    output::line(format!(
                        "Keeping the target's user {}, which this command or replication may depend on.",
                        output::word(name)
                    ));
                    continue;
                }
                [b"FUNCTION" | b"PROPAGATE", ..] if prefix.is_empty() => continue,
                [b"FUNCTION", b"LOAD", _, code] if !has_library(&mut connections[0], code)? => {
                    continue;
                }
                [b"ACL", b"SETUSER" | b"SETROLE", ..]
                | [b"CONFIG", b"SET", _, _]
                | [b"FUNCTION", b"LOAD", ..]
                | [b"PROPAGATE", _] => {}
                _ => anyhow::bail!("the backup has a setting of an unknown kind"),
            }
            let request = [prefix, &words].concat();
            match connections
                .iter_mut()
                .try_for_each(|it| it.call(&request).map(drop))
            {
                Ok(()) => restored += 1,
                Err(error) if ErrorReply::of(&error).is_none() => return Err(error),
                Err(error) => {
                    output::error(
                        &error.context(Vec::from_iter(line.split(' ').take(3)).join(" ")),
                    );
                    refused += 1;
                }
            }
        }
        output::line(format!("Restored {}.", output::count(restored, "setting")));
        if prefix.is_empty() && restored > 0 {
            output::line(
                "To keep them after a restart, run ACL SAVE or CONFIG REWRITE on each node.",
            );
        }
        anyhow::ensure!(
            refused == 0,
            "the target has refused {}",
            output::count(refused, "setting")
        );
        Ok(())
    }
}

/// Libraries are restored with the keys, possibly as of a later time. A setting only makes one cluster-wide again.
fn has_library(connection: &mut Connection, code: &[u8]) -> Result<bool> {
    let libraries = connection
        .call(&["FUNCTION", "LIST", "WITHCODE"])?
        .elements()
        .unwrap_or_default();
    Ok(libraries
        .iter()
        .any(|it| field(it, "library_code").and_then(Value::bytes) == Some(code)))
}

/// Returns the users whose old passwords could lock the operator or the replicas out.
fn users_in_use(connector: &Connector, deployment: &Deployment) -> Result<Vec<String>> {
    let mut users = vec!["default".to_owned()];
    for node in deployment
        .nodes
        .iter()
        .filter(|it| it.info.is_ok() && it.role != Role::Witness)
    {
        let mut connection = connector.connect(&node.address)?;
        users.extend([
            connection.text(&["ACL", "WHOAMI"])?,
            connection.parameter("masteruser")?,
        ]);
    }
    Ok(users)
}
