//! The machine's certificate authorities, as they are at each handshake.

use std::{
    env, fmt, fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, Mutex, PoisonError},
};

use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use rustls_native_certs::{CertificateResult, load_native_certs};

/// Debian's `update-ca-certificates` and Red Hat's `update-ca-trust` change one of these.
const PATHS: [&str; 4] = [
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
];

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| fairlead_crypto::provider().signature_verification_algorithms);

type Roots = Arc<[CertificateDer<'static>]>;
/// A file's inode and size, and the time of its last change in seconds and nanoseconds.
type Stamp = Option<(u64, u64, i64, i64)>;

/// The machine's authorities. `SSL_CERT_FILE` and `SSL_CERT_DIR` replace the usual paths.
///
/// They are read again only if their files have changed, so no server can cause a reading.
pub fn system_roots() -> Roots {
    static KEPT: Mutex<Kept> = Mutex::new(Kept(None));
    let mut paths = Vec::from(PATHS.map(PathBuf::from));
    paths.extend(env::var_os("SSL_CERT_FILE").map(PathBuf::from));
    let folders = env::var_os("SSL_CERT_DIR");
    paths.extend(folders.iter().flat_map(env::split_paths));
    let stamps = paths.iter().map(|path| stamp(path)).collect();
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    kept.refresh(stamps, load_native_certs)
}

fn stamp(path: &Path) -> Stamp {
    let found = fs::metadata(path).ok()?;
    Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
}

/// The last reading, and the stamps that its files had just before.
struct Kept(Option<(Vec<Stamp>, Roots)>);

impl Kept {
    fn refresh(&mut self, stamps: Vec<Stamp>, load: impl FnOnce() -> CertificateResult) -> Roots {
        if let Some((_, roots)) = self.0.as_ref().filter(|(old, _)| *old == stamps) {
            return Arc::clone(roots);
        }
        let mut found = load();
        for error in &found.errors {
            tracing::warn!(%error, "some of the machine's certificate authorities cannot be read");
        }
        // The process may have given up the right to read a file that it has read at its start.
        let is_whole = found.errors.is_empty() && !found.certs.is_empty();
        if let Some((_, old)) = self.0.as_ref().filter(|_| !is_whole) {
            found.certs.extend(old.iter().cloned());
            found.certs.sort_unstable_by(|one, other| one.cmp(other));
            found.certs.dedup();
        }
        let roots = Roots::from(found.certs);
        self.0 = Some((stamps, Arc::clone(&roots)));
        roots
    }
}

type Make<T> = Box<dyn Fn(&[CertificateDer<'static>]) -> T + Send + Sync>;

/// A verifier, or a part of one, that is made anew whenever the [machine's authorities](system_roots) change.
pub struct WithSystemRoots<T> {
    make: Make<T>,
    made: Mutex<Option<(Roots, Arc<T>)>>,
}

impl<T> WithSystemRoots<T> {
    /// Nothing is read before the first handshake.
    pub fn new(make: impl Fn(&[CertificateDer<'static>]) -> T + Send + Sync + 'static) -> Self {
        Self {
            make: Box::new(make),
            made: Mutex::default(),
        }
    }

    /// Checks a server by the present authorities.
    ///
    /// # Errors
    /// That of `verify`, or the remedy if the machine has no authority at all.
    pub fn verify<V>(&self, verify: impl FnOnce(&T) -> Result<V, Error>) -> Result<V, Error> {
        let roots = system_roots();
        verify(&self.of(&roots)).map_err(|error| match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) if roots.is_empty() => {
                let why = "the machine has no certificate authorities; install ca-certificates";
                Error::General(why.to_owned())
            }
            other => other,
        })
    }

    fn of(&self, roots: &Roots) -> Arc<T> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        made.take_if(|(old, _)| !Arc::ptr_eq(old, roots));
        let make = || (Arc::clone(roots), Arc::new((self.make)(roots)));
        Arc::clone(&made.get_or_insert_with(make).1)
    }
}

impl<T> fmt::Debug for WithSystemRoots<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WithSystemRoots")
    }
}

impl<T: ServerCertVerifier> ServerCertVerifier for WithSystemRoots<T> {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(|it| it.verify_server_cert(leaf, intermediates, name, ocsp, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signed, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signed, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls_native_certs::load_certs_from_paths;

    use super::*;

    #[test]
    fn authorities_follow_their_file_unless_it_is_out_of_reach() {
        let folder = tempfile::tempdir().unwrap();
        let (file, new) = (folder.path().join("all.crt"), folder.path().join("new"));
        // Each word is three bytes in base64.
        let write = |words: &str| {
            let pem =
                |word| format!("-----BEGIN CERTIFICATE-----\n{word}\n-----END CERTIFICATE-----\n");
            fs::write(&new, String::from_iter(words.split(' ').map(pem))).unwrap();
            fs::rename(&new, &file).unwrap();
        };
        let (mut kept, mut readings) = (Kept(None), 0);
        let verifier = WithSystemRoots::new(|roots| Vec::from_iter(roots.iter().map(|it| it[2])));
        let mut trusted = || {
            let roots = kept.refresh(vec![stamp(&file)], || {
                readings += 1;
                load_certs_from_paths(Some(&file), None)
            });
            verifier.of(&roots).to_vec()
        };

        assert!(trusted().is_empty());
        write("AAAB");
        assert_eq!([trusted(), trusted()], [[1], [1]]);
        write("AAAB AAAC");
        assert_eq!(trusted(), [1, 2]);
        write("AAAC");
        assert_eq!(trusted(), [2]);
        fs::remove_file(&file).unwrap();
        assert_eq!([trusted(), trusted()], [[2], [2]]);
        assert_eq!(readings, 5);
    }
}
