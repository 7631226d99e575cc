//! The leader's way to the registry of a Trigger's image.

use std::{io, sync::Arc, time::Duration};

use fairlead_api::trigger::{Image, Poll};
use fairlead_images::{Dial, Error, Keyring, Remote, Stream};
use fairlead_objects::secret_text;
use fairlead_oci::Digest;
use fairlead_outbound::{Destination, Outbound};
use fairlead_store::Snapshot;
use http::{StatusCode, Uri};
use tokio::time::timeout;

use crate::choice::{Choice, choose};

/// For all requests of one question. A registry could otherwise trickle its responses.
const RESPONSE_WAIT: Duration = Duration::from_secs(60);

pub(crate) struct Registry {
    remote: Remote,
    /// What to do if the registry denies access.
    advice: String,
}

/// The namespace and the name of the Service that serves an image's registry, if one does.
pub fn service_of(image: &Image) -> Option<(String, String)> {
    let server = if image.server.is_empty() {
        image.repository.split('/').next()?
    } else {
        &image.server
    };
    match Destination::of_host(server.parse::<Uri>().ok()?.host()?, 0) {
        Destination::Service {
            namespace, name, ..
        } => Some((namespace, name)),
        Destination::Endpoint(_) => None,
    }
}

impl Registry {
    pub(crate) fn new(
        image: &Image,
        namespace: &str,
        snapshot: &Snapshot,
        outbound: &Outbound,
    ) -> Result<Self, Error> {
        let secret = |name: &str, key: &str| {
            secret_text(snapshot, namespace, name, key).map_err(Error::Other)
        };
        let keyring = match image.pull_secret.as_str() {
            "" => Keyring::default(),
            name => Keyring::parse(secret(name, ".dockerconfigjson")?.as_bytes())
                .map_err(|error| Error::Other(format!("spec.image.pullSecret: {error}")))?,
        };
        let authorities = image
            .ca
            .as_ref()
            .map(|ca| secret(&ca.name, &ca.key))
            .transpose()?;
        let (outbound, service) = (outbound.clone(), service_of(image));
        let namespace = namespace.to_owned();
        let dial: Dial = Arc::new(move |host, port| {
            let (outbound, namespace) = (outbound.clone(), namespace.clone());
            Box::pin(connect(outbound, namespace, service.clone(), host, port))
        });
        let server = Some(image.server.as_str()).filter(|it| !it.is_empty());
        let remote = Remote::new(
            &image.repository,
            server,
            &keyring,
            authorities.as_deref(),
            dial,
        )?;
        let advice = advice(image, remote.has_credential());
        Ok(Self { remote, advice })
    }

    pub(crate) async fn digest(&self, tag: &str) -> Result<Digest, Error> {
        let digest = in_time(self.remote.digest(tag)).await;
        digest.map_err(|error| advised(error, &self.advice))
    }

    /// The tag that a poll chooses after `last`, and its digest.
    pub(crate) async fn newest(
        &self,
        poll: &Poll,
        image: &Image,
        last: &str,
    ) -> Result<(Choice, Digest), Error> {
        let mut choice = Choice::default();
        if poll.lists_tags() {
            let tags = in_time(self.remote.tags()).await;
            let tags = tags.map_err(|error| advised(error, &self.advice))?;
            // Matching many long tags takes seconds.
            let chosen = fairlead_registry::step_aside(|| choose(poll, &tags, last));
            choice = chosen.map_err(Error::Other)?;
        } else if image.tag.is_empty() {
            "latest".clone_into(&mut choice.tag);
        } else {
            choice.tag.clone_from(&image.tag);
        }
        let digest = self.digest(&choice.tag).await?;
        Ok((choice, digest))
    }
}

/// A registry answers alike to a wrong login and to none, and often to a repository that does not exist.
fn advice(image: &Image, has_login: bool) -> String {
    let repository = &image.repository;
    match image.pull_secret.as_str() {
        "" => "no login was sent: check spec.image.repository, or set spec.image.pullSecret"
            .to_owned(),
        secret if has_login => {
            format!("check the login in the Secret {secret}, and its right to pull {repository}")
        }
        secret => format!(
            "no login was sent, because the Secret {secret} has no entry for {repository}: give it one for that name's host"
        ),
    }
}

fn advised(error: Error, advice: &str) -> Error {
    match error {
        Error::Refused {
            status: status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
            message,
        } => Error::Refused {
            status,
            message: format!("{message}; {advice}"),
        },
        other => other,
    }
}

async fn in_time<T>(question: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| {
        Error::Connection(format!(
            "the registry did not respond within {RESPONSE_WAIT:?}"
        ))
    };
    timeout(RESPONSE_WAIT, question).await.map_err(late)?
}

/// A registry names further hosts in redirects and challenges. The Trigger's writer was authorised only for `service`.
async fn connect(
    outbound: Outbound,
    namespace: String,
    service: Option<(String, String)>,
    host: String,
    port: u16,
) -> io::Result<Box<dyn Stream>> {
    let destination = Destination::of_host(&host, port);
    if let Destination::Service {
        namespace, name, ..
    } = &destination
        && service != Some((namespace.clone(), name.clone()))
    {
        return Err(io::Error::other(
            "only the Service of spec.image.server may be asked",
        ));
    }
    let socket = outbound.dial_for(&namespace, &destination).await;
    let socket = socket.map_err(|cause| match cause.is_unknown_host() {
        true => format!(
            "{cause}: if it is a Service, write its host as NAME.NAMESPACE.svc in spec.image.server"
        ),
        false => cause.to_string(),
    });
    Ok(Box::new(socket.map_err(io::Error::other)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_says_whether_a_login_was_sent() {
        for (status, secret, has_login, expected) in [
            (401, "", false, "or set spec.image.pullSecret"),
            (401, "reg", false, "reg has no entry for r.example/shop"),
            (403, "reg", true, "check the login in the Secret reg"),
            (500, "reg", true, ""),
        ] {
            let image = Image {
                repository: "r.example/shop".to_owned(),
                pull_secret: secret.to_owned(),
                ..Image::default()
            };
            let error = Error::Refused {
                status: StatusCode::from_u16(status).unwrap(),
                message: String::new(),
            };
            let error = advised(error, &advice(&image, has_login)).to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(error.is_empty(), expected.is_empty());
        }
    }

    #[test]
    fn service_is_that_of_the_server_or_else_the_repository() {
        for (repository, server, expected) in [
            ("images.ci.svc:5000/shop", "", Some(("ci", "images"))),
            (
                "r.example/shop",
                "http://Images.ci.svc.cluster.local:5000",
                Some(("ci", "images")),
            ),
            ("images.ci.svc/shop", "https://r.example", None),
            ("nginx", "", None),
        ] {
            let image = Image {
                repository: repository.to_owned(),
                server: server.to_owned(),
                ..Image::default()
            };
            let expected =
                expected.map(|(namespace, name)| (namespace.to_owned(), name.to_owned()));
            assert_eq!(service_of(&image), expected, "{repository} {server}");
        }
    }
}
