//! Secrets that are read from files, such as a mounted Kubernetes Secret.

use std::io::ErrorKind;
use std::path::Path;

use crate::params::{ParamError, Params, conf, text};

/// A parameter and its file. Also, for one that ends in `-accepted`, the secret that it supplements.
type Source<'a> = (&'static str, &'a str, Option<&'a [u8]>);

/// The lines of each configured file, by parameter.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFiles(Vec<(&'static str, Vec<Vec<u8>>)>);

impl Params {
    fn secret_sources(&self) -> impl Iterator<Item = Source<'_>> {
        let all: [Source<'_>; 7] = [
            ("requirepass", &self.requirepass_file, None),
            (
                "requirepass-accepted",
                &self.requirepass_accepted_file,
                Some(self.requirepass.as_bytes()),
            ),
            (
                "http-metrics-password",
                &self.http_metrics_password_file,
                None,
            ),
            ("masterauth", &self.masterauth_file, None),
            ("standby-password", &self.standby_password_file, None),
            ("cluster-secret", &self.cluster_secret_file, None),
            (
                "cluster-secret-accepted",
                &self.cluster_secret_accepted_file,
                Some(self.cluster_secret.as_bytes()),
            ),
        ];
        all.into_iter().filter(|it| !it.1.is_empty())
    }

    pub fn has_secret_files(&self) -> bool {
        self.secret_sources().next().is_some()
    }

    pub(super) fn is_from_secret_file(&self, name: &str) -> bool {
        self.secret_sources().any(|it| it.0 == name)
    }
}

impl SecretFiles {
    /// # Errors
    /// Fails if a file is unreadable or empty, so that a mistake never removes a password.
    pub fn read(params: &Params) -> Result<SecretFiles, ParamError> {
        let read = |(name, file, supplemented): Source<'_>| {
            let error = |reason: &str| ParamError::text(format!("{name}-file {file}: {reason}"));
            let bytes = match conf::read_bytes(&Path::new(&params.dir).join(file)) {
                Err(it) if it.kind() == ErrorKind::NotFound && supplemented.is_some() => Vec::new(),
                other => other.map_err(|it| error(&it.to_string()))?,
            };
            let lines = secret_lines(&bytes);
            match (supplemented, lines.len()) {
                (None, 1) | (Some(_), ..=2) => Ok((name, lines)),
                (None, _) => Err(error("it must have exactly one line")),
                (Some(_), _) => Err(error("it may have at most two lines")),
            }
        };
        params
            .secret_sources()
            .map(read)
            .collect::<Result<_, _>>()
            .map(SecretFiles)
    }

    /// Returns the names of the parameters that have changed.
    pub fn apply(&self, params: &mut Params) -> Vec<String> {
        let mut changed = Vec::new();
        for (name, lines) in &self.0 {
            // With both values listed, the other one is accepted before and after the switch.
            let current = params
                .secret_sources()
                .find(|it| it.0 == *name)
                .and_then(|it| it.2);
            let value = lines
                .iter()
                .map(Vec::as_slice)
                .find(|&it| Some(it) != current)
                .unwrap_or_default();
            let (param, _) = Params::find(name.as_bytes()).expect("the parameter exists");
            if param.get(params) != value {
                param.set(params, &[value]).expect("it takes any bytes");
                changed.push((*name).to_owned());
            }
        }
        changed
    }
}

/// Returns the non-empty lines of a secret file, without what editors add around them.
pub fn secret_lines(bytes: &[u8]) -> Vec<Vec<u8>> {
    // PowerShell writes UTF-16. Anything else with a NUL byte is a binary secret.
    let utf16 = text::decoded(bytes).ok().filter(|_| bytes.contains(&0));
    let bytes = utf16.as_deref().unwrap_or(bytes);
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    bytes
        .split(|&byte| byte == b'\n')
        .map(<[u8]>::trim_ascii)
        .filter(|it| !it.is_empty())
        .map(<[u8]>::to_vec)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::secret_lines;

    #[test]
    fn utf16_is_decoded_and_binary_secrets_are_kept() {
        assert_eq!(secret_lines(b"\xff\xfep\0w\0\r\0\n\0"), [b"pw"]);
        assert_eq!(secret_lines(b"p\0w\n"), [b"p\0w"]);
    }
}
