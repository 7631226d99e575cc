//! TLS towards clients and pods, and sites that are not HTTP.

mod revocations;

use std::{io, sync::Arc};

use fairlead_http::tls::AnyServer;
use fairlead_proto_proxy::{
    Certificate, Challenge, ClientAuthentication, Item, Route, Site, SiteMode, Timeouts, Update,
    Upstream, UpstreamTls,
};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    SanType,
};
use rustls::{
    ClientConfig, HandshakeKind, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
    version::{TLS12, TLS13},
};
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

use crate::{access_log, harness::*};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.distinguished_name).push(DnType::CommonName, "authority");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, name: &str) -> Certificate {
        self.issue_with(name, |_| {})
    }

    fn issue_with(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Certificate {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        change(&mut params);
        Certificate {
            chain_pem: params.signed_by(&key, &self.0).unwrap().pem(),
            key_pem: key.serialize_pem(),
            origin: String::new(),
        }
    }
}

fn leaf(certificate: &Certificate) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.chain_pem.as_bytes()).unwrap()
}

fn key(certificate: &Certificate) -> PrivateKeyDer<'static> {
    PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes()).unwrap()
}

fn connector(protocol: &str, own: Option<&Certificate>) -> TlsConnector {
    let builder = (fairlead_crypto::client().dangerous())
        .with_custom_certificate_verifier(Arc::new(AnyServer));
    let mut config = match own {
        Some(own) => {
            let chain = CertificateDer::pem_slice_iter(own.chain_pem.as_bytes()).flatten();
            (builder.with_client_auth_cert(chain.collect(), key(own))).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.into()];
    Arc::new(config).into()
}

async fn shake(proxy: &Proxy, by: &TlsConnector, name: &str) -> io::Result<TlsStream<TcpStream>> {
    let name = name.to_owned().try_into().unwrap();
    in_time(by.connect(name, proxy.connect(HTTPS).await)).await
}

async fn served(proxy: &Proxy, protocol: &str, name: &str) -> Option<CertificateDer<'static>> {
    let stream = shake(proxy, &connector(protocol, None), name).await.ok()?;
    Some(stream.get_ref().1.peer_certificates()?[0].clone())
}

fn secure_site(hostname: &str, certificates: &[&str]) -> Site {
    Site {
        certificates: certificates.iter().map(ToString::to_string).collect(),
        ..site("https", hostname)
    }
}

/// The listener "https", whose site "secure" has a route to the upstream "web".
fn secure_door(secure: Site, web: Upstream) -> [Item; 4] {
    [
        item("https", listener(HTTPS)),
        item("secure", secure),
        item("route", route_of(&["secure", "site"], "web")),
        item("web", web),
    ]
}

async fn tls_pod(own: &Certificate, clients: Option<&Authority>) -> Pod {
    let builder = match clients {
        Some(authority) => {
            let mut roots = RootCertStore::empty();
            roots.add(authority.0.der().clone()).unwrap();
            let verifier = fairlead_crypto::client_verifier(roots.into())
                .build()
                .unwrap();
            fairlead_crypto::server().with_client_cert_verifier(verifier)
        }
        None => fairlead_crypto::server().with_no_client_auth(),
    };
    let config = builder.with_single_cert(vec![leaf(own)], key(own)).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    Pod::raw("tls", move |stream| {
        let accepting = acceptor.accept(stream);
        async move {
            if let Ok(stream) = accepting.await {
                serve_echo("tls", stream).await;
            }
        }
    })
    .await
}

#[tokio::test]
async fn server_name_chooses_the_certificate() {
    let authority = Authority::new();
    let [a, b, any] = ["a.shop.example", "b.shop.example", "any"].map(|name| authority.issue(name));
    let proxy = Proxy::with([
        item("https", listener(HTTPS)),
        item("shop", secure_site("*.shop.example", &["gone", "a", "b"])),
        item("bare", secure_site("bare.example", &[])),
        item("a", a.clone()),
        item("b", b.clone()),
    ]);
    let mut proxy = proxy.await;
    assert_eq!(served(&proxy, "h2", "B.shop.example").await, Some(leaf(&b)));
    assert_eq!(served(&proxy, "h2", "c.shop.example").await, Some(leaf(&a)));
    assert_eq!(served(&proxy, "h2", "other.example").await, None);
    let self_signed = served(&proxy, "h2", "bare.example").await.unwrap();
    assert!(self_signed.escape_ascii().to_string().contains(".invalid"));

    let renewed = authority.issue("b.shop.example");
    let nameless = item("nameless", secure_site("", &["any"]));
    (proxy.put([
        item("b", renewed.clone()),
        nameless,
        item("any", any.clone()),
    ]))
    .await;
    assert_eq!(
        served(&proxy, "h2", "b.shop.example").await,
        Some(leaf(&renewed))
    );
    for name in ["bare.example", "other.example", "127.0.0.1"] {
        assert_eq!(served(&proxy, "h2", name).await, Some(leaf(&any)));
    }

    let mismatched = Certificate {
        key_pem: a.key_pem,
        ..b
    };
    let update = Update {
        items: vec![item("b", mismatched)],
        ..Update::default()
    };
    let reason = &proxy.update(update).await.faults[0].reason;
    assert!(
        reason.starts_with("the key is not the certificate's"),
        "{reason}"
    );
}

#[tokio::test]
async fn both_versions_are_served_and_sessions_resume() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    for protocol in ["h2", "http/1.1"] {
        let connector = connector(protocol, None);
        for kind in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let stream = shake(&proxy, &connector, "shop.example").await.unwrap();
            assert_eq!(stream.get_ref().1.handshake_kind(), Some(kind));
            let mut client = match protocol {
                "h2" => Client::http2(stream).await,
                _ => Client::http1(stream).await,
            };
            assert_eq!(
                client.get("/").await.header("got-x-forwarded-proto"),
                "https"
            );
            assert_eq!(client.get("/bytes/1000000").await.body.len(), 1_000_000);
        }
    }
}

#[tokio::test]
async fn responses_of_any_length_share_a_connection_and_arrive_whole() {
    let pod = Pod::start("a").await;
    let proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    let stream = shake(&proxy, &connector("h2", None), "a").await.unwrap();
    let Client::Http2(sender) = Client::http2(stream).await else {
        unreachable!();
    };
    // Around a record's size, with and without a frame's header; and enough to fill the socket.
    let lengths = [1, 16_374, 16_375, 16_384, 16_385, 3 << 20, 250_000, 5 << 20];
    let echo = async |length: usize| {
        let body: Vec<u8> = (length..2 * length).map(|at| (at % 251) as u8).collect();
        let request = request("POST", "/collect", &[], full(body.clone()));
        let response = Client::Http2(sender.clone()).send(request).await;
        assert!(response.body == body, "{length}");
    };
    futures::future::join_all(lengths.map(echo)).await;
}

#[tokio::test]
async fn idle_client_takes_at_most_25_kib() {
    const CLIENTS: u64 = 200;
    let pod = Pod::start("a").await;
    let proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    let (connector, mut clients) = (connector("http/1.1", None), Vec::new());
    let mut memory_after = async |count| {
        for _ in 0..count {
            let mut client = Client::http1(shake(&proxy, &connector, "a").await.unwrap()).await;
            assert_eq!(client.get("/bytes/1024").await.status, 200);
            clients.push(client);
        }
        proxy.memory_kib()
    };
    let (before, after) = (memory_after(50).await, memory_after(CLIENTS).await);
    assert!(after < before + 25 * CLIENTS, "{before} KiB, then {after}");
}

#[tokio::test]
async fn slow_reader_takes_little_memory_and_gets_all_bytes() {
    const CLIENTS: u64 = 40;
    let content: Arc<[u8]> = (0..1 << 20).map(|at: u32| (at % 251) as u8).collect();
    let served = Arc::clone(&content);
    let pod = Pod::raw("a", move |mut stream| {
        let content = Arc::clone(&served);
        async move {
            read_until(&mut stream, "\r\n\r\n").await;
            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n",
                content.len()
            );
            write(&mut stream, head).await;
            let _client_may_leave = stream.write_all(&content).await;
        }
    })
    .await;
    let proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    let (connector, mut clients) = (connector("http/1.1", None), Vec::new());
    let (start, rest) = content.split_at(100_000);
    let read = async |client: &mut TlsStream<TcpStream>, expected: &[u8]| {
        let mut bytes = vec![0; expected.len()];
        in_time(client.read_exact(&mut bytes)).await.unwrap();
        assert!(bytes == expected);
    };
    let mut memory_after = async |count| {
        for _ in 0..count {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(16 << 10).unwrap();
            // With the loopback's own segments, the proxy's socket would take the whole response.
            SockRef::from(&socket).set_tcp_mss(1_400).unwrap();
            let stream = socket.connect(proxy.at(HTTPS)).await.unwrap();
            let shaking = connector.connect("a".try_into().unwrap(), stream);
            let mut client = in_time(shaking).await.unwrap();
            write(&mut client, "GET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
            read_until(&mut client, "\r\n\r\n").await;
            read(&mut client, start).await;
            clients.push(client);
        }
        proxy.memory_kib()
    };
    let (before, after) = (memory_after(10).await, memory_after(CLIENTS).await);
    assert!(after < before + 128 * CLIENTS, "{before} KiB, then {after}");
    for client in &mut clients[..3] {
        read(client, rest).await;
    }
}

#[tokio::test]
async fn idle_http2_client_shrinks_and_is_served_again() {
    const CLIENTS: u64 = 500;
    let pod = Pod::start("a").await;
    let proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    let (connector, mut clients) = (connector("h2", None), Vec::new());
    let mut memory_after = async |count| {
        for _ in 0..count {
            let mut client = Client::http2(shake(&proxy, &connector, "a").await.unwrap()).await;
            assert_eq!(client.get("/bytes/1024").await.status, 200);
            clients.push(client);
        }
        proxy.memory_kib()
    };
    let (before, _) = (memory_after(50).await, memory_after(CLIENTS).await);
    until(async || proxy.memory_kib() < before + 30 * CLIENTS).await;
    for client in &mut clients {
        assert_eq!(client.get("/bytes/1024").await.body.len(), 1024);
    }
}

#[tokio::test]
async fn challenge_is_served_only_to_its_protocol() {
    let authority = Authority::new();
    let usual = authority.issue("shop.example");
    let proof = authority.issue_with("shop.example", |params| {
        (params.custom_extensions).push(CustomExtension::new_acme_identifier(&[7; 32]));
    });
    let challenge = Challenge {
        hostname: "shop.example".to_owned(),
        certificate: Some(proof.clone()),
        ..Challenge::default()
    };
    let elsewhere = Challenge {
        hostname: "other.example".to_owned(),
        listener: "another".to_owned(),
        ..challenge.clone()
    };
    let mut proxy = Proxy::with(secure_door(secure_site("", &["usual"]), upstream(&[]))).await;
    (proxy.put([item("usual", usual.clone()), item("challenge", challenge)])).await;
    proxy.put([item("elsewhere", elsewhere)]).await;
    assert_eq!(
        served(&proxy, "acme-tls/1", "shop.example").await,
        Some(leaf(&proof))
    );
    assert_eq!(served(&proxy, "acme-tls/1", "other.example").await, None);
    assert_eq!(
        served(&proxy, "h2", "shop.example").await,
        Some(leaf(&usual))
    );
}

#[tokio::test]
async fn client_certificates_are_checked_also_after_a_change() {
    let (pod, ours, theirs) = (Pod::start("a").await, Authority::new(), Authority::new());
    let valid = ours.issue_with("user", |params| {
        (params.distinguished_name).push(DnType::CommonName, "Zoë,O=admins");
    });
    let invalid = theirs.issue("user");
    let asking = |authorities_pem, optional, accepts_invalid| Site {
        client_authentication: Some(ClientAuthentication {
            authorities_pem,
            optional,
            accepts_invalid,
            ..ClientAuthentication::default()
        }),
        ..secure_site("", &[])
    };
    let mut proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    let connect = async |proxy: &Proxy, own| {
        let stream = shake(proxy, &connector("http/1.1", own), "shop.example").await;
        let mut client = Client::http1(stream.ok()?).await;
        let response = client
            .begin(request("GET", "/", &[], full("")))
            .await
            .ok()?;
        Some((client, WholeResponse::read(response).await))
    };
    let (mut anonymous, _) = connect(&proxy, None).await.unwrap();
    for (optional, accepts_invalid, expected) in [
        (true, true, [Some("SUCC"), Some("FAIL"), Some("NONE")]),
        (true, false, [Some("SUCC"), None, Some("NONE")]),
        (false, false, [Some("SUCC"), None, None]),
    ] {
        let secure = asking(ours.0.pem(), optional, accepts_invalid);
        proxy.put([item("secure", secure)]).await;
        for (own, expected) in [Some(&valid), Some(&invalid), None]
            .into_iter()
            .zip(expected)
        {
            let response = connect(&proxy, own).await.map(|(_, response)| response);
            let verdict = response
                .as_ref()
                .map(|a| &a.header("got-ssl-client-verify")[..4]);
            assert_eq!(verdict, expected);
        }
    }
    assert_eq!(anonymous.get("/").await.status, 421);

    let (mut known, response) = connect(&proxy, Some(&valid)).await.unwrap();
    let subject = response.header("got-ssl-client-subject-dn");
    assert_eq!(subject, r"CN=Zo\C3\AB\,O=admins");
    for (authorities, status) in [(theirs.0.pem() + &ours.0.pem(), 200), (theirs.0.pem(), 421)] {
        proxy
            .put([item("secure", asking(authorities, false, false))])
            .await;
        assert_eq!(known.get("/").await.status, status);
    }
    let update = Update {
        items: vec![item("secure", asking("nonsense".to_owned(), true, true))],
        ..Update::default()
    };
    assert_eq!(proxy.update(update).await.faults[0].key, "secure");
    assert!(connect(&proxy, None).await.is_none());
}

#[tokio::test]
async fn version_1_passes_only_as_invalid_and_refusals_are_logged() {
    const OLD: &str = "the certificate has X.509 version 1; issue one of version 3";
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let (own, stranger) = (ours.issue("user"), Authority::new().issue("user"));
    let mut old = leaf(&own).to_vec();
    let version = old.windows(5).position(|w| w == b"\xa0\x03\x02\x01\x02");
    old[version.unwrap() + 4] = 0;
    let (old, unknown) = (CertificateDer::from(old), leaf(&stranger));
    let mut proxy = Proxy::with(secure_door(secure_site("", &[]), upstream(&[&pod]))).await;
    access_log::start_logging(&mut proxy).await;
    let mut seen = 0;
    for (accepts_invalid, shown, refusal) in [
        (true, Some((&old, &own)), None),
        (true, Some((&old, &stranger)), Some("BadSignature")),
        (false, Some((&old, &own)), Some(OLD)),
        (false, Some((&unknown, &stranger)), Some("invalid peer")),
        (false, None, Some("the client sent no certificate")),
    ] {
        let secure = Site {
            client_authentication: Some(ClientAuthentication {
                authorities_pem: ours.0.pem(),
                accepts_invalid,
                ..ClientAuthentication::default()
            }),
            ..secure_site("", &[])
        };
        proxy.put([item("secure", secure)]).await;
        for version in [&TLS12, &TLS13] {
            let builder = ClientConfig::builder_with_provider(fairlead_crypto::provider().into());
            let mut config = builder
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyServer))
                .with_no_client_auth();
            if let Some((certificate, signer)) = shown {
                let keys = config.crypto_provider().key_provider;
                let signer = keys.load_private_key(key(signer)).unwrap();
                let pair = CertifiedKey::new(vec![certificate.clone()], signer);
                config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(pair));
            }
            let connector = TlsConnector::from(Arc::new(config));
            let verdict = async {
                let stream = shake(&proxy, &connector, "shop.example").await.ok()?;
                let mut client = Client::http1(stream).await;
                let response = client.begin(request("GET", "/", &[], full(""))).await;
                Some(response.ok()?.headers()["got-ssl-client-verify"].clone())
            };
            match verdict.await {
                Some(verdict) => assert_eq!(verdict, format!("FAILED:{OLD}")),
                None => assert!(refusal.is_some()),
            }
            until(async || access_log::lines(&proxy).len() > seen).await;
            let line = access_log::lines(&proxy).remove(seen);
            seen += 1;
            assert_eq!(line["host"], "shop.example");
            assert_eq!(line["status"], refusal.map_or(200, |_| 495), "{line}");
            let error = line["error"].as_str().unwrap_or_default();
            assert!(error.contains(refusal.unwrap_or_default()), "{line}");
        }
    }
}

#[tokio::test]
async fn passthrough_leaves_the_handshake_to_the_pod() {
    let own = Authority::new().issue("shop.example");
    let pod = tls_pod(&own, None).await;
    let passing = Site {
        mode: SiteMode::Passthrough.into(),
        ..secure_site("shop.example", &[])
    };
    let proxy = Proxy::with(secure_door(passing, upstream(&[&pod]))).await;
    assert_eq!(served(&proxy, "h2", "shop.example").await, Some(leaf(&own)));
    let stream = shake(&proxy, &connector("h2", None), "shop.example").await;
    let response = Client::http2(stream.unwrap())
        .await
        .get("/bytes/300000")
        .await;
    assert_eq!(
        (response.body.len(), response.header("got-x-forwarded-for")),
        (300_000, "")
    );
}

#[tokio::test]
async fn stream_site_sends_the_proxy_protocol_and_half_closes() {
    let dead = Pod::dead("dead");
    let pod = Pod::raw("a", |mut stream| async move {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        write(&mut stream, bytes).await;
    });
    let pod = pod.await;
    let secure = Site {
        mode: SiteMode::Stream.into(),
        ..secure_site("", &[])
    };
    let web = Upstream {
        sends_proxy_protocol: true,
        ..upstream(&[&dead, &pod])
    };
    let proxy = Proxy::with(secure_door(secure, web)).await;
    let mut stream = shake(&proxy, &connector("postgresql", None), "db")
        .await
        .unwrap();
    let port = stream.get_ref().0.local_addr().unwrap().port();
    write(&mut stream, "hello").await;
    stream.shutdown().await.unwrap();
    let mut bytes = Vec::new();
    in_time(stream.read_to_end(&mut bytes)).await.unwrap();
    assert!(bytes.starts_with(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f"));
    assert_eq!(
        bytes[24..],
        [&port.to_be_bytes()[..], b"\x01\xbbhello"].concat()
    );
}

#[tokio::test]
async fn pods_certificate_must_meet_the_upstreams_demands() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let own = ours.issue_with("web.shop", |params| {
        let uri = SanType::URI("spiffe://shop/web".try_into().unwrap());
        params.subject_alt_names.push(uri);
    });
    let pod = tls_pod(&own, Some(&ours)).await;
    let items = [
        item("route", route("web")),
        item("own", ours.issue("proxy")),
    ];
    let mut proxy = Proxy::with(items).await;
    let (ours, theirs) = (&*ours.0.pem(), &*theirs.0.pem());
    for (server_name, authorities, subject_name, client_certificate, status) in [
        ("", "", None, "own", 200),
        ("web.shop", ours, None, "own", 200),
        ("web.shop", theirs, None, "own", 502),
        ("other.shop", ours, None, "own", 502),
        ("other.shop", ours, Some("web.shop"), "own", 200),
        ("other.shop", ours, Some("spiffe://shop/web"), "own", 200),
        ("web.shop", ours, Some("spiffe://shop/db"), "own", 502),
        ("web.shop", ours, None, "", 502),
        ("web.shop", ours, None, "missing", 502),
    ] {
        let tls = UpstreamTls {
            server_name: server_name.to_owned(),
            authorities_pem: authorities.to_owned(),
            system_authorities: false,
            subject_names: subject_name.map(str::to_owned).into_iter().collect(),
            client_certificate: client_certificate.to_owned(),
            revocations: None,
        };
        let web = Upstream {
            tls: Some(tls.clone()),
            ..upstream(&[&pod])
        };
        proxy.put([item("web", web)]).await;
        assert_eq!(proxy.get("/").await.status, status, "{tls:?}");
    }
}

#[tokio::test]
async fn unanswered_hello_is_a_failed_handshake() {
    let pod = Pod::raw("plain", |mut stream| async move {
        read_to_end(&mut stream).await;
    });
    let pod = pod.await;
    let web = Upstream {
        tls: Some(UpstreamTls::default()),
        ..upstream(&[&pod])
    };
    let impatient = Route {
        timeouts: Some(Timeouts {
            connect_ms: 200,
            ..Timeouts::default()
        }),
        ..route("web")
    };
    let proxy = Proxy::with([item("route", impatient), item("web", web)]).await;
    // On a slow machine the connection itself may be late.
    until(async || {
        let response = proxy.get("/").await;
        assert_eq!(response.status, 502);
        String::from_utf8_lossy(&response.body).contains("TLS handshake")
    })
    .await;
}
