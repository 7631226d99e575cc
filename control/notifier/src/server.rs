//! A receiver's host and login, and the words for a failure to reach it.

use fairlead_api::error_chain;
use fairlead_outbound::{Cause, Destination, Tls, Trust};

/// A user and a password.
pub(crate) type Login = (String, String);

/// The host and the port of a receiver.
pub(crate) struct Server {
    pub destination: Destination,
    pub tls: Tls,
}

impl Server {
    pub(crate) fn new(host: &str, port: u16, trust: Trust) -> Self {
        let host = host
            .trim_matches(['[', ']'])
            .trim_end_matches('.')
            .to_ascii_lowercase();
        Self {
            destination: Destination::of_host(&host, port),
            tls: Tls::new(host, trust),
        }
    }
}

/// Words a failure without the receiver's host, which can be the secret part of a URL.
pub(crate) fn explain(cause: &Cause) -> String {
    match cause {
        Cause::NoService(_) => "the receiver's Service does not exist".to_owned(),
        Cause::NoPort { .. } => "the receiver's Service does not have that TCP port".to_owned(),
        Cause::NoEndpoints(_) => "the receiver's Service has no ready pod".to_owned(),
        Cause::Connect { error, .. } => {
            // Only rustls names the host: `certificate not valid for name "…"; certificate is only valid for …`.
            let why = error_chain(error);
            let why = why
                .split_once(" \"")
                .map_or(why.as_str(), |(start, _)| start);
            advised(format!("cannot connect to the receiver: {why}"))
        }
        Cause::Status { code, .. } => format!("the receiver answered with status {code}"),
        Cause::Malformed(_) | Cause::Exchange(_) | Cause::Deadline | Cause::TooLarge => {
            format!("the exchange with the receiver failed: {cause}")
        }
    }
}

/// Adds the remedy to a failure of TLS. lettre gives rustls' errors only as text.
pub(crate) fn advised(failure: String) -> String {
    if failure.contains("UnknownIssuer") {
        format!("{failure}: name the receiver's authority in spec.ca")
    } else if failure.contains("InvalidContentType") {
        format!(
            "{failure}: the port does not begin with TLS: check the URL's scheme, or spec.email.security"
        )
    } else {
        failure
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn only_a_name_below_svc_is_a_service() {
        for (host, is_service) in [
            ("am.monitoring.svc", true),
            ("AM.monitoring.svc.cluster.local.", true),
            ("am.monitoring", false),
            ("am.monitoring.svc.example", false),
            ("[::1]", false),
        ] {
            let destination = Server::new(host, 80, Trust::System).destination;
            assert_eq!(
                matches!(destination, Destination::Service { .. }),
                is_service,
                "{host}"
            );
        }
    }

    #[test]
    fn failure_of_tls_names_the_field() {
        for (why, field) in [
            ("invalid peer certificate: UnknownIssuer", "spec.ca"),
            (
                "received corrupt message of type InvalidContentType",
                "scheme",
            ),
        ] {
            let cause = Cause::Connect {
                endpoint: "h:443".to_owned(),
                error: io::Error::other(why),
            };
            assert!(explain(&cause).contains(field), "{why}");
        }
    }

    #[test]
    fn failure_does_not_name_the_host() {
        let cause = Cause::Connect {
            endpoint: "secret.example:443".to_owned(),
            error: io::Error::other("certificate not valid for name \"secret.example\""),
        };
        assert_eq!(
            explain(&cause),
            "cannot connect to the receiver: certificate not valid for name"
        );
    }
}
