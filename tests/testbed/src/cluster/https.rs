//! A host that an Ingress serves over HTTPS: its certificate, its address, and requests by curl.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Cluster, Host, run_to_end};
use crate::{Deadline, traffic};

/// The pause between two looks at a proxy, which limits the precision of a change's time.
const LOOK_PAUSE_MS: u64 = 2;

/// A self-signed certificate.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// The name that it is valid for.
    pub host: String,
    /// The certificate, in PEM.
    pub file: PathBuf,
}

impl Certificate {
    /// The options with which curl finds the host at `vip`, and trusts only this certificate.
    fn curl_options(&self, vip: &str) -> [String; 4] {
        [
            "--resolve".to_owned(),
            format!("{}:443:{vip}", self.host),
            "--cacert".to_owned(),
            self.file.display().to_string(),
        ]
    }

    fn key_file(&self) -> PathBuf {
        self.file.with_extension("key")
    }
}

impl Cluster {
    /// Writes `NAME.crt` and `NAME.key` into the cluster's folder.
    ///
    /// # Errors
    /// openssl fails.
    pub fn make_certificate(&self, name: &str, host: &str) -> Result<Certificate> {
        let certificate = Certificate {
            host: host.to_owned(),
            file: self.layout.folder().join(format!("{name}.crt")),
        };
        // The default configuration would make it an authority, which rustls refuses as a server's certificate.
        let arguments = format!(
            "req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 365 \
             -subj /CN={host} -addext subjectAltName=DNS:{host}"
        );
        let mut openssl = Command::new("openssl");
        openssl.args(arguments.split(' '));
        openssl.arg("-out").arg(&certificate.file);
        openssl.arg("-keyout").arg(certificate.key_file());
        run_to_end(openssl, "openssl req")?;
        Ok(certificate)
    }

    /// Creates or replaces a Secret with a certificate and its key.
    ///
    /// # Errors
    /// The API refuses it.
    pub fn store_certificate(
        &self,
        namespace: &str,
        secret: &str,
        certificate: &Certificate,
    ) -> Result<()> {
        let kubectl = self.kubectl()?;
        let manifest = kubectl.ok(&format!(
            "-n {namespace} create secret tls {secret} --cert {} --key {} --dry-run=client -o json",
            certificate.file.display(),
            certificate.key_file().display()
        ))?;
        let outcome = kubectl.run_with("apply --server-side -f -", &manifest)?;
        ensure!(outcome.success, "kubectl apply: {}", outcome.stderr.trim());
        Ok(())
    }

    /// Waits until an Ingress has a VIP, and every node's maps lead from it to all nodes' proxies. Returns the VIP.
    ///
    /// # Errors
    /// Not in time.
    pub fn wait_for_ingress(&self, namespace: &str, name: &str) -> Result<String> {
        let kubectl = self.kubectl()?;
        let what = format!("the address of the Ingress {namespace}/{name}");
        self.wait_for(Deadline::seconds(60), &what, || {
            let ingress = kubectl.json(&format!("-n {namespace} get ingress {name} -o json"))?;
            let Some(vip) = ingress["status"]["loadBalancer"]["ingress"][0]["ip"].as_str() else {
                return Ok(None);
            };
            let behind = self.nodes_without(vip, self.spec().nodes.into())?;
            ensure!(behind.is_empty(), "the maps of {behind:?} lack a proxy");
            Ok(Some(vip.to_owned()))
        })
    }

    /// Waits until each node's proxy is an endpoint of a Service. Returns where they listen for its port 80, over IPv4.
    ///
    /// # Errors
    /// Not in time.
    pub fn proxy_addresses(&self, service: &str) -> Result<Vec<SocketAddr>> {
        let kubectl = self.kubectl()?;
        self.wait_for(Deadline::seconds(60), "all proxies are endpoints", || {
            let slices = kubectl.json(&format!(
                "get endpointslices -A -l kubernetes.io/service-name={service} -o json"
            ))?;
            let mut addresses = BTreeSet::new();
            for slice in slices["items"].as_array().into_iter().flatten() {
                let port = &slice["ports"][0];
                if port["name"] != "proxy-80" || slice["addressType"] != "IPv4" {
                    continue;
                }
                for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
                    let ip = endpoint["addresses"][0].as_str().unwrap_or_default();
                    addresses.insert(format!("{ip}:{}", port["port"]).parse::<SocketAddr>()?);
                }
            }
            let is_complete = addresses.len() == usize::from(self.spec().nodes);
            Ok(is_complete.then(|| Vec::from_iter(addresses)))
        })
    }

    /// Asks proxies at their nodes' own addresses, until each has answered `path` with 200.
    ///
    /// # Errors
    /// Not in time.
    pub fn wait_for_route(&self, proxies: &[SocketAddr], path: &str) -> Result<()> {
        let mut behind = proxies.to_vec();
        let deadline = Deadline::seconds(60).every_ms(LOOK_PAUSE_MS);
        let is_live = |proxy: SocketAddr| {
            traffic::get(proxy, path, Duration::from_secs(5)).is_ok_and(|seen| seen.status == 200)
        };
        // On the client, a look could get the source port of a connection to the VIP. The node would take both for one.
        self.netns(Host::Control(1))?.run(|| {
            deadline.wait_for(path, || {
                behind.retain(|proxy| !is_live(*proxy));
                ensure!(behind.is_empty(), "{behind:?} do not serve it");
                Ok(Some(()))
            })
        })?
    }

    /// Sends one request from the client to the certificate's host at `vip`, and returns the response's body. With a
    /// `body`, the request is a POST.
    ///
    /// # Errors
    /// The request fails, the server shows another certificate, or the status is 400 or more.
    pub fn https(
        &self,
        certificate: &Certificate,
        vip: &str,
        path: &str,
        body: Option<&str>,
    ) -> Result<String> {
        let options = certificate.curl_options(vip);
        let url = format!("https://{}{path}", certificate.host);
        let common = "--silent --show-error --fail --noproxy * --max-time 10";
        let mut arguments = Vec::from_iter(common.split(' '));
        arguments.extend(options.iter().map(String::as_str));
        arguments.extend(body.into_iter().flat_map(|body| ["--data-raw", body]));
        arguments.push(&url);
        self.exec(Host::Client, "curl", &arguments)
    }

    /// Repeats a GET by [`https`](Self::https) until it succeeds.
    ///
    /// # Errors
    /// Not in time; the error holds the last failure.
    pub fn wait_for_https(
        &self,
        certificate: &Certificate,
        vip: &str,
        path: &str,
    ) -> Result<String> {
        let what = format!("an answer from https://{}{path}", certificate.host);
        self.wait_for(Deadline::seconds(60), &what, || {
            self.https(certificate, vip, path, None).map(Some)
        })
    }
}
