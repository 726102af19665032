//! The dialling side of libp2p's TLS over TCP and in QUIC, with AES-GCM where the processor has it.
//!
//! The client's order decides the cipher, and libp2p's own client always puts ChaCha20 first.
//! libp2p still makes and checks the certificates, and the swarm compares the peer id with the one
//! that was dialled.

use std::{io, net::Ipv4Addr, sync::Arc};

use futures::{AsyncRead, AsyncWrite};
use futures_rustls::{
    TlsConnector, TlsStream,
    pki_types::{CertificateDer, ServerName, UnixTime},
    rustls::{
        CipherSuite, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
        client::{
            Resumption,
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        },
        crypto::CryptoProvider,
        version::TLS13,
    },
};
use libp2p::tls::{self, certificate};

use ipfs_kit_base::{Keypair, OrderBy, PeerId};

#[derive(Clone)]
pub(super) struct TlsClient(TlsConnector);

fn has_aes() -> bool {
    cfg_select! {
        target_arch = "x86_64" => std::arch::is_x86_feature_detected!("aes"),
        target_arch = "aarch64" => std::arch::is_aarch64_feature_detected!("aes"),
        _ => false,
    }
}

pub(super) fn config(keypair: &Keypair) -> io::Result<ClientConfig> {
    let standard = tls::make_client_config(keypair, None).map_err(io::Error::other)?;
    let mut provider = CryptoProvider::clone(standard.crypto_provider());
    if has_aes() {
        provider
            .cipher_suites
            .order_by_key(|cipher| cipher.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    }

    let verifier = Verifier(
        provider
            .signature_verification_algorithms
            .supported_schemes(),
    );
    let mut config = ClientConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(standard.client_auth_cert_resolver);
    config.alpn_protocols = standard.alpn_protocols;
    // Sessions are kept by server name, and peers have none.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The peer behind the certificates of a finished handshake.
pub(super) fn peer(presented: Option<&[CertificateDer<'_>]>) -> io::Result<PeerId> {
    let Some([only]) = presented else {
        return Err(io::Error::other(
            "expected exactly one certificate from the peer",
        ));
    };
    Ok(certificate::parse(only)
        .map_err(io::Error::other)?
        .peer_id())
}

impl TlsClient {
    pub(super) fn new(keypair: &Keypair) -> io::Result<Self> {
        Ok(TlsClient(Arc::new(config(keypair)?).into()))
    }

    /// Runs the handshake. Returns the authenticated peer and the encrypted stream.
    pub(super) async fn connect<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: C,
    ) -> io::Result<(PeerId, TlsStream<C>)> {
        // With an address in the name's place no SNI is sent, as the specification demands.
        let stream = self.0.connect(Ipv4Addr::UNSPECIFIED.into(), io).await?;
        Ok((peer(stream.get_ref().1.peer_certificates())?, stream.into()))
    }
}

/// [`certificate::parse`] checks a certificate's validity, its own signature, and that by the
/// peer's key.
#[derive(Debug)]
struct Verifier(Vec<SignatureScheme>);

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(certificate::parse(presented).map(|_| ServerCertVerified::assertion())?)
    }

    fn verify_tls13_signature(
        &self,
        transcript: &[u8],
        presented: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let checked = certificate::parse(presented)?.verify_signature(
            signed.scheme,
            transcript,
            signed.signature(),
        );
        Ok(checked.map(|()| HandshakeSignatureValid::assertion())?)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("libp2p needs TLS 1.3".into()))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_rustls::{
        TlsAcceptor,
        pki_types::PrivateKeyDer,
        rustls::sign::{CertifiedKey, SingleCertAndKey},
    };
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    async fn dial(
        chain: &[&CertificateDer<'static>],
        key: &PrivateKeyDer<'_>,
    ) -> io::Result<(PeerId, CipherSuite)> {
        let mut server = tls::make_server_config(&Keypair::generate_ed25519()).unwrap();
        let key = server
            .crypto_provider()
            .key_provider
            .load_private_key(key.clone_key())
            .unwrap();
        let presented = CertifiedKey::new(chain.iter().copied().cloned().collect(), key);
        server.cert_resolver = Arc::new(SingleCertAndKey::from(presented));

        let client = TlsClient::new(&Keypair::generate_ed25519())?;
        let (near, far) = tokio::io::duplex(1 << 16);
        let accepting = TlsAcceptor::from(Arc::new(server)).accept(far.compat());
        let (peer, stream) = tokio::join!(client.connect(near.compat()), accepting).0?;
        Ok((
            peer,
            stream
                .get_ref()
                .1
                .negotiated_cipher_suite()
                .unwrap()
                .suite(),
        ))
    }

    #[tokio::test]
    async fn a_server_must_hold_the_key_of_its_one_valid_certificate() {
        let identity = Keypair::generate_ed25519();
        let (good, key) = certificate::generate(&identity).unwrap();
        let (other, other_key) = certificate::generate(&Keypair::generate_ed25519()).unwrap();
        let (peer, cipher) = dial(&[&good], &key).await.unwrap();
        assert_eq!(peer, identity.public().to_peer_id());
        assert_eq!(cipher == CipherSuite::TLS13_AES_128_GCM_SHA256, has_aes());

        let mut changed = good.to_vec();
        *changed.last_mut().unwrap() ^= 1;
        assert!(
            dial(&[&changed.into()], &key).await.is_err(),
            "a damaged certificate"
        );
        assert!(
            dial(&[&good], &other_key).await.is_err(),
            "the certificate of another peer"
        );
        assert!(dial(&[&other, &good], &other_key).await.is_err(), "a chain");
    }
}
