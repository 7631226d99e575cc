use super::*;
use crate::{Networks, Peer};

fn introduce(trusted: &[&str], sent: &str) -> (Client, String) {
    let (trusted, mut fields) = (Networks::new(&strings(trusted)).unwrap(), headers(sent));
    let client =
        Peer::new(CLIENT).introduce(&trusted, false, &"shop".parse().unwrap(), &mut fields);
    (client, lines(&fields))
}

#[test]
fn claims_of_an_untrusted_peer_are_replaced() {
    let sent = "x-forwarded-for: 10.0.0.1\nx_forwarded_for: 10.0.0.1\nx-forwarded-proto: https\n\
                x-forwarded-user: root\nx_real-ip: 10.0.0.1\nforwarded: for=10.0.0.1\n\
                ssl-client-verify: SUCCESS\nproxy: http://other\naccept: */*";
    let expected = "accept: */*\nx-forwarded-for: 192.0.2.7\nx-forwarded-host: shop\n\
                    x-forwarded-port: 80\nx-forwarded-proto: http\nx-real-ip: 192.0.2.7";
    assert_eq!(introduce(&["10.0.0.0/8"], sent), (CLIENT, expected.into()));
}

#[test]
fn client_is_the_nearest_hop_that_is_not_trusted() {
    for (sent, expected) in [
        ("", "192.0.2.7"),
        ("x-forwarded-for: 1.1.1.1, 2.2.2.2, 192.0.2.9", "2.2.2.2"),
        (
            "x-forwarded-for: 1.1.1.1\nx-forwarded-for: 2.2.2.2:80",
            "2.2.2.2",
        ),
        ("x-forwarded-for: 1.1.1.1, unknown, 192.0.2.9", "192.0.2.9"),
        ("x-forwarded-for: ::ffff:2.2.2.2", "2.2.2.2"),
        (
            "x-forwarded-for: 2.2.2.2\nforwarded: for=1.1.1.1",
            "2.2.2.2",
        ),
        (
            "forwarded: for=1.1.1.1, by=x;For=\"[2001:db8::1]:5\"",
            "2001:db8::1",
        ),
        ("forwarded: for=1.1.1.1, by=x", "192.0.2.7"),
        ("x_forwarded_for: 1.1.1.1\nx-real-ip: 1.1.1.1", "192.0.2.7"),
    ] {
        let (client, passed) = introduce(&["192.0.2.0/24"], sent);
        assert_eq!(client.address.to_string(), expected, "{sent}");
        assert_eq!(headers(&passed)["x-real-ip"], expected);
    }
}

#[test]
fn trusted_peer_names_the_scheme_and_joins_the_chain() {
    let sent = "x-forwarded-for: 1.1.1.1\nx-forwarded-proto: https\nx-forwarded-host: outer";
    let (client, passed) = introduce(&["192.0.2.7/32"], sent);
    assert_eq!((client.is_https, client.port), (true, 443));
    let expected = "x-forwarded-for: 1.1.1.1, 192.0.2.7\nx-forwarded-host: outer\n\
                    x-forwarded-port: 443\nx-forwarded-proto: https\nx-real-ip: 1.1.1.1";
    assert_eq!(passed, expected);
}

#[test]
fn networks_may_overlap_and_mix_families() {
    let cidrs = [
        "10.1.0.0/16",
        "10.0.0.0/8",
        "10.0.0.0/24",
        "192.0.2.1",
        "2001:db8::/32",
    ];
    let networks = Networks::new(&strings(&cidrs)).unwrap();
    for (address, expected) in [
        ("9.255.255.255", false),
        ("10.255.255.255", true),
        ("11.0.0.0", false),
        ("192.0.2.1", true),
        ("192.0.2.2", false),
        ("::ffff:10.2.0.0", true),
        ("::a00:1", false),
        ("2001:db8:ffff::", true),
    ] {
        assert_eq!(
            networks.contains(address.parse().unwrap()),
            expected,
            "{address}"
        );
    }
}
