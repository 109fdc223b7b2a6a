//! Reads PEM certificates and private keys.

use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::Path;

use pkcs8::{EncryptedPrivateKeyInfoRef, SecretDocument};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::TlsConfigError;

const ENCRYPTED: (&str, &str) = (
    "-----BEGIN ENCRYPTED PRIVATE KEY-----",
    "-----END ENCRYPTED PRIVATE KEY-----",
);

/// Reads files and keeps a running hash of their contents.
#[derive(Default)]
pub(crate) struct PemReader(DefaultHasher);

impl PemReader {
    /// Returns the hash of all files read so far.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.0.finish()
    }

    fn read(&mut self, path: &str) -> Result<Vec<u8>, TlsConfigError> {
        let bytes =
            fs::read(path).map_err(|error| TlsConfigError::new(path, describe_io_error(&error)))?;
        self.0.write_usize(bytes.len());
        self.0.write(&bytes);
        Ok(bytes)
    }

    /// Reads all certificates in a file. Fails if there are none.
    pub(crate) fn certificates(
        &mut self,
        path: &str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
        let text = self.read(path)?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            Ok(_) => Err(TlsConfigError::new(path, "no PEM certificate found")),
            Err(error) => Err(TlsConfigError::new(path, error)),
        }
    }

    /// Reads the certificates in a directory, skipping files that contain none.
    pub(crate) fn directory(
        &mut self,
        path: &str,
    ) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
        let failed = |error: io::Error| TlsConfigError::new(path, describe_io_error(&error));
        let mut files = Vec::new();
        for entry in fs::read_dir(path).map_err(failed)? {
            files.push(entry.map_err(failed)?.path());
        }
        files.sort();
        let mut found = Vec::new();
        for file in files.iter().filter(|file| Path::is_file(file)) {
            let file = file.to_string_lossy();
            found.extend(self.certificates(&file).unwrap_or_default());
        }
        match found.is_empty() {
            true => Err(TlsConfigError::new(
                path,
                "no PEM certificate found in this directory",
            )),
            false => Ok(found),
        }
    }

    /// Reads a private key, decrypting it if necessary.
    pub(crate) fn key(
        &mut self,
        path: &str,
        password: &[u8],
    ) -> Result<PrivateKeyDer<'static>, TlsConfigError> {
        let bytes = self.read(path)?;
        let text = String::from_utf8_lossy(&bytes);
        if text.contains("Proc-Type: 4,ENCRYPTED") {
            let reason = "private key uses legacy OpenSSL encryption, which is not supported; convert it with 'openssl pkcs8 -topk8'";
            return Err(TlsConfigError::new(path, reason));
        }
        if let Some(encrypted) = between(&text, ENCRYPTED) {
            return decrypt(encrypted, password)
                .map_err(|reason| TlsConfigError::new(path, reason));
        }
        PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| match error {
            rustls::pki_types::pem::Error::NoItemsFound => {
                TlsConfigError::new(path, "no PEM private key found")
            }
            error => TlsConfigError::new(path, error),
        })
    }
}

fn between<'a>(text: &'a str, (begin, end): (&str, &str)) -> Option<&'a str> {
    let begin = text.find(begin)?;
    let length = text[begin..].find(end)? + end.len();
    Some(&text[begin..begin + length])
}

fn decrypt(text: &str, password: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    if password.is_empty() {
        return Err("private key is encrypted, but no password is configured".into());
    }
    let (_, document) = SecretDocument::from_pem(text).map_err(|error| error.to_string())?;
    let info = EncryptedPrivateKeyInfoRef::try_from(document.as_bytes());
    let info = info.map_err(|error| format!("unsupported private key encryption: {error}"))?;
    let key = info.decrypt(password).map_err(|_| {
        "cannot decrypt private key: the password is wrong, or the encryption is not PBES2 with AES"
            .to_owned()
    })?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

/// Formats common I/O errors without the OS error number.
fn describe_io_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        _ => error.to_string(),
    }
}
