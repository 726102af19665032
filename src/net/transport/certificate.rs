//! The X.509 certificate of secure WebSocket, which browsers demand.

use futures_rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use libp2p::websocket::tls;

/// A certificate chain with its private key. Peers still prove their identity by libp2p's own
/// handshake.
#[derive(Clone, Debug)]
pub struct WebSocketCertificate(tls::Config);

impl WebSocketCertificate {
    /// Reads the chain and the key from PEM. The last certificate of the chain is also trusted in
    /// peers, besides the public roots, so that nodes with certificates of one private authority
    /// reach each other.
    ///
    /// # Errors
    /// The problem with the chain or the key.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, String> {
        let chain = CertificateDer::pem_slice_iter(chain)
            .map(|der| Ok(tls::Certificate::new(der?.to_vec())));
        let chain: Vec<_> = chain.collect::<Result<_, _>>().map_err(
            |e: futures_rustls::pki_types::pem::Error| {
                format!("the certificate is not valid PEM: {e}")
            },
        )?;
        let last = chain
            .last()
            .cloned()
            .ok_or("the certificate file has no PEM section `CERTIFICATE`")?;

        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|e| format!("the key is not a PEM private key: {e}"))?;
        // libp2p panics if it cannot detect the key's format from its bytes.
        PrivateKeyDer::try_from(key.secret_der())
            .map_err(|e| format!("the key cannot be read: {e}"))?;

        let mut config = tls::Config::builder();
        config
            .server(tls::PrivateKey::new(key.secret_der().to_vec()), chain)
            .and_then(|config| config.add_trust(&last))
            .map_err(|e| format!("the certificate and its key cannot be used: {e}"))?;
        Ok(WebSocketCertificate(config.finish()))
    }

    pub(crate) fn config(&self) -> tls::Config {
        self.0.clone()
    }
}
