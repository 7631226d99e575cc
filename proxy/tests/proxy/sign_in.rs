//! A user signs in at the real oauth2-proxy. It checks a password itself, so it never dials its provider.

use std::process::Stdio;

use fairlead_proto_proxy::{
    ExternalAuth, ForwardAuthentication, Guards, Match, Route, r#match::Path,
};
use testbed::Workspace;
use tokio::{net::TcpStream, process::Command};

use crate::harness::*;

/// The password is `sesame`.
const USERS: &str = "ali:{SHA}CEo1Ae3vaEXy8eQZjsOiuBz1xrw=\n";
const FLAGS: &str = "--provider=github --client-id=shop --client-secret=unused --email-domain=* \
    --cookie-secret=0123456789abcdef0123456789abcdef --cookie-secure=false --htpasswd-file=users \
    --reverse-proxy --set-xauthrequest --upstream=static://200";
const PORT: u16 = 14180;
const USER: &str = "x-auth-request-user";

fn below(prefix: &str, mut route: Route) -> Route {
    route.matches = vec![Match {
        path: Some(Path::Prefix(prefix.into())),
        ..Match::default()
    }];
    route
}

fn guarded(prefix: &str, server: ForwardAuthentication) -> Route {
    let mut route = below(prefix, route("web"));
    route.guards = Some(Guards {
        relays_refusals: server.external.is_some(),
        forward: Some(ForwardAuthentication {
            upstream: "login".into(),
            response_headers: vec![USER.into()],
            ..server
        }),
        ..Guards::default()
    });
    route
}

fn external() -> ForwardAuthentication {
    ForwardAuthentication {
        method: "(own)".into(),
        external: Some(ExternalAuth {
            request_headers: vec!["cookie".into()],
        }),
        ..ForwardAuthentication::default()
    }
}

async fn post(proxy: &Proxy, path: &str, headers: &[(&str, &str)], body: &str) -> WholeResponse {
    let request = request("POST", path, headers, full(body.to_owned()));
    proxy.http1().await.send(request).await
}

#[tokio::test]
#[ignore = "needs oauth2-proxy: cargo xtask test --long ingress"]
async fn oauth2_proxy_guards_an_ingress_and_a_gateways_route() {
    let pod = Pod::start("a").await;
    let mut proxy = Proxy::with([item("web", upstream(&[&pod]))]).await;
    let (folder, address) = (tempfile::tempdir().unwrap(), proxy.at(PORT));
    std::fs::write(folder.path().join("users"), USERS).unwrap();
    let mut server = Command::new(Workspace::locate().unwrap().tools().join("oauth2-proxy"))
        .current_dir(folder.path())
        .args(FLAGS.split(' '))
        .arg(format!("--http-address={address}"))
        .args(
            ["login", "redeem", "validate"]
                .map(|step| format!("--{step}-url=http://{address}/none")),
        )
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until(async || {
        assert_eq!(server.try_wait().unwrap(), None);
        TcpStream::connect(address).await.is_ok()
    })
    .await;
    let mut login = Pod::dead("login");
    login.address = address;
    let of_ingress = ForwardAuthentication {
        host: "shop.example".into(),
        path: "/oauth2/auth".into(),
        sign_in: "$scheme://$host/oauth2/sign_in?rd=$escaped_request_uri".into(),
        ..ForwardAuthentication::default()
    };
    proxy
        .put([
            item("login", upstream(&[&login])),
            item("pages", below("/oauth2", route("login"))),
            item("ingress", guarded("/cart", of_ingress)),
            item("gateway", guarded("/orders", external())),
        ])
        .await;

    let stranger = [(USER, "root"), ("cookie", "_oauth2_proxy=forged")];
    let response = post(&proxy, "/cart?a=1", &stranger, "").await;
    let page = "/oauth2/sign_in?rd=%2Fcart%3Fa%3D1";
    assert_eq!(response.status, 302);
    assert_eq!(
        response.header("location"),
        format!("http://shop.example{page}")
    );
    assert_eq!(proxy.get(page).await.status, 200);
    let response = post(&proxy, "/orders", &stranger, "").await;
    assert_eq!(response.status, 403);
    assert!(String::from_utf8_lossy(&response.body).contains("/oauth2/sign_in"));
    assert_eq!(pod.connections(), 0);

    let form = [("content-type", "application/x-www-form-urlencoded")];
    let response = post(&proxy, page, &form, "username=ali&password=sesame").await;
    assert_eq!(
        (response.status, response.header("location")),
        (302, "/cart?a=1")
    );
    let (cookie, _) = response.header("set-cookie").split_once(';').unwrap();
    let user = [(USER, "root"), ("cookie", cookie)];
    for path in ["/cart", "/orders"] {
        let response = post(&proxy, path, &user, "body").await;
        let name = response.header("got-x-auth-request-user");
        assert_eq!(
            (response.status, name, &response.body[..]),
            (200, "ali", &b"body"[..])
        );
    }

    server.kill().await.unwrap();
    for path in ["/cart", "/orders"] {
        assert_eq!(post(&proxy, path, &user, "").await.status, 500);
    }
}
