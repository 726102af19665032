//! The server's certificate, read again when its files change.

use std::{
    fmt,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        Error, ServerConfig,
        server::{ClientHello, ResolvesServerCert},
        sign::CertifiedKey,
    },
};

use crate::{WebError, crypto, pem};

/// TLS for a listener, with HTTP/2 and HTTP/1.1.
#[derive(Clone)]
pub struct Tls(pub(super) TlsAcceptor);

impl Tls {
    /// Reads a certificate chain and its key from PEM files. Each handshake uses the last usable
    /// pair in them.
    pub fn load(certificate: &Path, key: &Path) -> Result<Tls, WebError> {
        let files = Files {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        };
        let current = Mutex::new((files.version(), files.read()?));

        let mut config = ServerConfig::builder_with_provider(crypto())
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Reloading { files, current }));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Tls(Arc::new(config).into()))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

/// The metadata by which a change to a file is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    size: u64,
    ctime: i64,
    ctime_nsec: i64,
}

/// The versions of the certificate file and the key file; `None` for one that is inaccessible.
type Version = [Option<FileVersion>; 2];

#[derive(Debug)]
struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn version(&self) -> Version {
        [&self.certificate, &self.key].map(|path| {
            let file = path.metadata().ok()?;
            Some(FileVersion {
                inode: file.ino(),
                size: file.size(),
                ctime: file.ctime(),
                ctime_nsec: file.ctime_nsec(),
            })
        })
    }

    fn read(&self) -> Result<Arc<CertifiedKey>, WebError> {
        let chain = pem::certificates(&self.certificate)?;
        let key = pem::private_key(&self.key)?;

        CertifiedKey::from_der(chain, key, &crypto())
            .map(Arc::new)
            .map_err(|error| match error {
                Error::InconsistentKeys(_) => WebError::file(
                    &self.key,
                    format!(
                        "the key does not match the certificate {}",
                        self.certificate.display()
                    ),
                ),
                Error::InvalidCertificate(error) => WebError::file(&self.certificate, error),
                error => WebError::file(&self.key, error),
            })
    }
}

/// Supplies the certificate for each handshake, and reloads it first if its files have changed.
#[derive(Debug)]
struct Reloading {
    files: Files,
    current: Mutex<(Version, Arc<CertifiedKey>)>,
}

impl ResolvesServerCert for Reloading {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut current = self.current.lock();
        let (known, pair) = &mut *current;

        let version = self.files.version();
        if std::mem::replace(known, version) != version {
            match self.files.read() {
                Ok(renewed) => {
                    info!(
                        file = %self.files.certificate.display(),
                        "reloaded the TLS certificate"
                    );
                    *pair = renewed;
                }
                Err(error) => {
                    warn!(
                        %error,
                        "failed to reload the TLS certificate; keeping the previous one"
                    );
                }
            }
        }

        Some(pair.clone())
    }
}
