//! Revoked certificates of clients and of pods.

use bytes::Bytes;
use fairlead_proto_proxy::{RevocationList, Revocations};

use super::*;

/// With its top bit set, its DER has a leading zero.
const LOST: u8 = 0x80;
const GOOD: u8 = 1;

impl Authority {
    fn intermediate(&self, name: &str, serial: u8) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(u64::from(serial).into());
        (params.distinguished_name).push(DnType::CommonName, name);
        Self(CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    fn numbered(&self, serial: u8) -> Certificate {
        self.issue_with("web.shop", |params| {
            params.serial_number = Some(u64::from(serial).into());
        })
    }

    fn name(&self) -> Bytes {
        let (_, parsed) = x509_parser::parse_x509_certificate(self.0.der()).unwrap();
        parsed.subject().as_raw().to_vec().into()
    }

    fn list(&self, serials: &[u8]) -> RevocationList {
        RevocationList {
            issuer: self.name(),
            serials: serials.iter().map(|&one| vec![one].into()).collect(),
            ..RevocationList::default()
        }
    }
}

/// The authorities of a `ca.crt`, which has these lists beside it.
fn asking(trusted: &[&Authority], lists: &[RevocationList]) -> ClientAuthentication {
    ClientAuthentication {
        authorities_pem: trusted.iter().map(|one| one.0.pem()).collect(),
        revocations: Some(Revocations {
            lists: lists.to_vec(),
            authorities: trusted.iter().map(|one| one.name()).collect(),
        }),
        ..ClientAuthentication::default()
    }
}

async fn start(pod: &Pod) -> Proxy {
    Proxy::with(secure_door(secure_site("", &[]), upstream(&[pod]))).await
}

/// Returns the reasons of the proxy's faults.
async fn ask(proxy: &mut Proxy, asked: ClientAuthentication) -> String {
    let secure = Site {
        client_authentication: Some(asked),
        ..secure_site("", &[])
    };
    let update = Update {
        items: vec![item("secure", secure)],
        ..Update::default()
    };
    let faults = proxy.update(update).await.faults;
    faults.into_iter().map(|fault| fault.reason).collect()
}

/// A client that has got in, and what the pod was told of it.
async fn enter(proxy: &Proxy, by: &TlsConnector) -> Option<(Client, String)> {
    let mut client = Client::http1(shake(proxy, by, "shop.example").await.ok()?).await;
    let response = client.begin(request("GET", "/", &[], full(""))).await;
    let response = WholeResponse::read(response.ok()?).await;
    assert_eq!(response.status, 200);
    Some((client, response.header("got-ssl-client-verify").to_owned()))
}

async fn verdict(proxy: &Proxy, own: &Certificate) -> String {
    let entered = enter(proxy, &connector("http/1.1", Some(own))).await;
    entered.map_or("refused".to_owned(), |(_, verdict)| verdict)
}

#[tokio::test]
async fn new_list_shuts_out_new_resumed_and_kept_connections() {
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let mut proxy = start(&pod).await;
    // They keep any ticket that they get, first of all from a site that asks for no certificate.
    let [lost, good] = [LOST, GOOD].map(|one| connector("http/1.1", Some(&ours.numbered(one))));
    let stream = shake(&proxy, &lost, "shop.example").await.unwrap();
    assert_eq!(Client::http1(stream).await.get("/").await.status, 200);
    for (optional, accepts_invalid) in [(false, false), (true, false), (true, true)] {
        let revoking = |serials: &[u8]| ClientAuthentication {
            optional,
            accepts_invalid,
            ..asking(&[&ours], &[ours.list(serials)])
        };
        assert_eq!(ask(&mut proxy, revoking(&[])).await, "");
        let (mut kept_lost, verdict) = enter(&proxy, &lost).await.unwrap();
        assert_eq!(verdict, "SUCCESS");
        let (mut kept_good, _) = enter(&proxy, &good).await.unwrap();

        ask(&mut proxy, revoking(&[LOST])).await;
        assert!(enter(&proxy, &lost).await.is_none());
        assert_eq!(kept_lost.get("/").await.status, 421);
        assert_eq!(enter(&proxy, &good).await.unwrap().1, "SUCCESS");
        assert_eq!(kept_good.get("/").await.status, 200);
    }
}

#[tokio::test]
async fn each_certificate_of_a_chain_is_checked() {
    let (pod, root) = (Pod::start("a").await, Authority::new());
    let middle = root.intermediate("middle", 5);
    let mut own = middle.numbered(GOOD);
    own.chain_pem += &middle.0.pem();
    let mut proxy = start(&pod).await;
    for trusted in [&[&root][..], &[&middle, &root]] {
        for (lists, expected) in [
            // A serial number counts only on its own issuer's list.
            (vec![root.list(&[GOOD]), middle.list(&[5])], "SUCCESS"),
            (vec![root.list(&[]), middle.list(&[GOOD])], "refused"),
            (vec![root.list(&[5]), middle.list(&[])], "refused"),
            (vec![root.list(&[])], "refused"),
            (vec![middle.list(&[])], "refused"),
        ] {
            ask(&mut proxy, asking(trusted, &lists)).await;
            assert_eq!(verdict(&proxy, &own).await, expected, "{lists:?}");
        }
    }
    ask(&mut proxy, asking(&[&middle], &[middle.list(&[])])).await;
    assert_eq!(verdict(&proxy, &own).await, "SUCCESS");
}

#[tokio::test]
async fn revoked_certificate_is_refused_without_its_intermediate() {
    let (pod, root) = (Pod::start("a").await, Authority::new());
    let middle = root.intermediate("middle", 5);
    let mut proxy = start(&pod).await;
    let asked = ClientAuthentication {
        accepts_invalid: true,
        ..asking(&[&root], &[root.list(&[]), middle.list(&[LOST])])
    };
    ask(&mut proxy, asked).await;
    assert_eq!(verdict(&proxy, &middle.numbered(LOST)).await, "refused");
    let told = verdict(&proxy, &middle.numbered(GOOD)).await;
    assert!(told.starts_with("FAILED:"), "{told}");
}

#[tokio::test]
async fn expired_or_missing_list_is_a_fault_and_refuses() {
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let other = (ours.intermediate("untrusted", 4)).intermediate("other", 5);
    let mut proxy = start(&pod).await;
    let expired = RevocationList {
        expires: Some(86_400),
        ..ours.list(&[LOST])
    };
    for (lists, why) in [
        (vec![], "no usable list of CN=authority"),
        (vec![expired.clone()], "expired at 1970-01-02"),
    ] {
        // The other authority comes from an object without a `ca.crl`.
        let mut asked = asking(&[&ours], &lists);
        asked.authorities_pem += &other.0.pem();
        let fault = ask(&mut proxy, asked.clone()).await;
        assert!(fault.contains(why), "{fault}");
        assert_eq!(verdict(&proxy, &ours.numbered(GOOD)).await, "refused");
        assert_eq!(verdict(&proxy, &other.numbered(LOST)).await, "SUCCESS");

        asked.accepts_invalid = true;
        ask(&mut proxy, asked).await;
        let told = verdict(&proxy, &ours.numbered(GOOD)).await;
        assert_eq!(told, format!("FAILED:{fault}"));
    }
    let both = asking(&[&ours], &[ours.list(&[]), expired]);
    assert_eq!(ask(&mut proxy, both).await, "");
    assert_eq!(verdict(&proxy, &ours.numbered(GOOD)).await, "SUCCESS");
    assert_eq!(verdict(&proxy, &ours.numbered(LOST)).await, "refused");
}

#[tokio::test]
async fn list_vouches_only_for_the_certificates_in_its_scope() {
    const POINT: &str = "http://ca.example/2.crl";
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let mut proxy = start(&pod).await;
    let own = ours.issue_with("web.shop", |params| {
        let uris = vec![POINT.to_owned()];
        params.crl_distribution_points = vec![rcgen::CrlDistributionPoint { uris }];
    });
    let part = |point: &'static str, omits_leaves| RevocationList {
        points: vec![point.into()],
        omits_leaves,
        omits_authorities: !omits_leaves,
        ..ours.list(&[])
    };
    let other = || part("http://ca.example/1.crl", false);
    let expired = RevocationList {
        expires: Some(86_400),
        ..part(POINT, false)
    };
    for (lists, expected) in [
        (vec![ours.list(&[])], "SUCCESS"),
        (vec![other(), part(POINT, false)], "SUCCESS"),
        (vec![other()], "refused"),
        (vec![other(), expired], "refused"),
        (vec![part(POINT, true)], "refused"),
    ] {
        ask(&mut proxy, asking(&[&ours], &lists)).await;
        assert_eq!(verdict(&proxy, &own).await, expected, "{lists:?}");
    }
}

#[tokio::test]
async fn revoked_pod_gets_no_further_request() {
    let ours = Authority::new();
    let pod = tls_pod(&ours.numbered(LOST), None).await;
    let mut proxy = Proxy::with([item("route", route("web"))]).await;
    for (serial, status) in [(GOOD, 200), (LOST, 502)] {
        let tls = UpstreamTls {
            server_name: "web.shop".to_owned(),
            authorities_pem: ours.0.pem(),
            revocations: asking(&[&ours], &[ours.list(&[serial])]).revocations,
            ..UpstreamTls::default()
        };
        let web = Upstream {
            tls: Some(tls),
            ..upstream(&[&pod])
        };
        proxy.put([item("web", web)]).await;
        assert_eq!(proxy.get("/").await.status, status);
    }
}

#[tokio::test]
async fn endless_line_of_authorities_is_refused() {
    let pod = Pod::start("a").await;
    let (mut proxy, mut line) = (start(&pod).await, vec![Authority::new()]);
    for number in 0..16 {
        line.push(line[number].intermediate(&format!("level {number}"), GOOD));
    }
    let lists = Vec::from_iter(line.iter().map(|one| one.list(&[])));
    assert_eq!(
        ask(&mut proxy, asking(&Vec::from_iter(&line), &lists)).await,
        ""
    );
    assert_eq!(verdict(&proxy, &line[15].numbered(GOOD)).await, "SUCCESS");
    assert_eq!(verdict(&proxy, &line[16].numbered(GOOD)).await, "refused");
}

#[tokio::test]
async fn fault_leaves_out_a_huge_name() {
    let pod = Pod::start("a").await;
    let long = Authority::new().intermediate(&"n".repeat(10_000), GOOD);
    let fault = ask(&mut start(&pod).await, asking(&[&long], &[])).await;
    assert!(fault.contains("no usable list of an authority"), "{fault}");
}

#[tokio::test]
async fn error_page_gets_every_request_of_an_unfit_client() {
    const PAGE: &str = "https://help.example/certificates";
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let mut proxy = start(&pod).await;
    let (good, lost) = (ours.numbered(GOOD), ours.numbered(LOST));
    let foreign = Authority::new().issue("user");
    for protocol in ["http/1.1", "h2"] {
        // They keep any ticket that they get.
        let clients = [Some(&good), Some(&lost), Some(&foreign), None];
        let clients = clients.map(|own| connector(protocol, own));
        for (optional, verdicts) in [
            (false, ["SUCCESS", "", "", ""]),
            (true, ["SUCCESS", "", "", "NONE"]),
        ] {
            let asked = ClientAuthentication {
                optional,
                error_page: PAGE.to_owned(),
                ..asking(&[&ours], &[ours.list(&[LOST])])
            };
            assert_eq!(ask(&mut proxy, asked).await, "");
            for (by, verdict) in clients.iter().zip(verdicts) {
                let stream = shake(&proxy, by, "shop.example").await.unwrap();
                assert_ne!(
                    stream.get_ref().1.handshake_kind(),
                    Some(HandshakeKind::Resumed)
                );
                let mut client = match protocol {
                    "h2" => Client::http2(stream).await,
                    _ => Client::http1(stream).await,
                };
                let expected = if verdict.is_empty() {
                    (302, PAGE)
                } else {
                    (200, "")
                };
                for path in ["/", "/again"] {
                    let claim = [("ssl-client-verify", "SUCCESS")];
                    let response = client.send(request("GET", path, &claim, full(""))).await;
                    assert_eq!((response.status, response.header("location")), expected);
                    assert_eq!(response.header("got-ssl-client-verify"), verdict);
                }
            }
        }
    }
}

#[tokio::test]
async fn error_page_opens_no_other_host_and_no_stream() {
    let (pod, ours) = (Pod::start("a").await, Authority::new());
    let mut secure = Site {
        client_authentication: Some(ClientAuthentication {
            authorities_pem: ours.0.pem(),
            error_page: "https://help.example/".to_owned(),
            ..ClientAuthentication::default()
        }),
        ..secure_site("shop.example", &[])
    };
    let mut proxy = Proxy::with(secure_door(secure.clone(), upstream(&[&pod]))).await;
    let anonymous = connector("http/1.1", None);
    let stream = shake(&proxy, &anonymous, "shop.example").await.unwrap();
    let astray = request("GET", "/", &[("host", "b.example")], full(""));
    assert_eq!(Client::http1(stream).await.send(astray).await.status, 421);
    secure.set_mode(SiteMode::Stream);
    let update = Update {
        items: vec![item("secure", secure)],
        ..Update::default()
    };
    let faults = proxy.update(update).await.faults;
    assert!(faults.iter().any(|one| one.reason.contains("error page")));
    assert!(shake(&proxy, &anonymous, "shop.example").await.is_err());
}
