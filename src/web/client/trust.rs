//! Verifies servers' certificates: by the system's roots, by Mozilla's where the system has none,
//! and by a CA file.

use std::{
    path::Path,
    sync::{Arc, OnceLock},
};

use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use crate::{WebError, crypto, pem};

/// The client's TLS configuration, which also trusts the certificates in `ca_file`.
pub(super) fn config(ca_file: Option<&Path>) -> Result<ClientConfig, WebError> {
    let extra = ca_file.map(authorities).transpose()?.unwrap_or_default();
    let crypto = crypto();
    let trust = Trust {
        extra,
        roots: OnceLock::new(),
        algorithms: crypto.signature_verification_algorithms,
    };

    Ok(ClientConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust))
        .with_no_client_auth())
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, WebError> {
    let certificates = pem::certificates(path)?;
    let (valid, _) = RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned());
    if valid == 0 {
        return Err(WebError::file(
            path,
            "the file contains no valid certificate",
        ));
    }
    Ok(certificates)
}

/// A certificate verifier that loads its roots lazily, and accepts self-signed certificates from
/// the CA file.
#[derive(Debug)]
struct Trust {
    /// The certificates of the CA file.
    extra: Vec<CertificateDer<'static>>,
    /// All trusted roots. Loaded on first use, because that takes longer than most commands do.
    roots: OnceLock<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    fn roots(&self) -> &RootCertStore {
        self.roots.get_or_init(|| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
            }
            roots.add_parsable_certificates(self.extra.iter().cloned());
            roots
        })
    }
}

/// Whether webpki rejected a server's certificate for being marked as an authority, as
/// `openssl req -x509` marks self-signed ones.
///
/// webpki has checked the dates by then. rustls has no variant for this error, so its text is
/// matched.
fn is_authority_as_server(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else {
        return false;
    };
    format!("{other:?}").contains("CaUsedAsEndEntity")
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            self.roots(),
            chain,
            now,
            self.algorithms.all,
        ) {
            Err(error) if is_authority_as_server(&error) => {
                if !self
                    .extra
                    .iter()
                    .any(|trusted| trusted[..] == certificate[..])
                {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            verified => verified?,
        }

        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
