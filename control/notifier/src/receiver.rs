//! A receiver with the values of its Secrets. No error quotes a URL, a Secret's value or the receiver's response.

use std::time::Duration;

use fairlead_api::notifier::{NotifierSpec, SecretKey};
use fairlead_objects::secret_text;
use fairlead_outbound::{Outbound, Trust};
use fairlead_store::Snapshot;
use tokio::time::timeout;

use crate::{
    format::Format,
    message::{Blame, Failure, Message, Outcome},
    smtp::{Mailer, oauth2},
    webhook::Webhook,
};

/// A mail server may delay its greeting on purpose.
const SEND_WAIT: Duration = Duration::from_secs(30);

pub(crate) enum Receiver {
    Webhook(Webhook),
    Mail(Mailer),
}

impl Receiver {
    /// An error names the field at fault.
    pub(crate) fn of(spec: &NotifierSpec, snapshot: &Snapshot) -> Result<Self, String> {
        let required = |field: &str, key: &SecretKey| {
            secret_text(snapshot, &key.namespace, &key.name, &key.key)
                .map_err(|why| format!("spec.{field}: {why}"))
        };
        let optional = |field: &str, key: &Option<SecretKey>| {
            key.as_ref().map(|key| required(field, key)).transpose()
        };
        let ca = optional("ca", &spec.ca)?;
        let trust = ca.map_or(Trust::System, |pem| Trust::Bundle(pem.into()));
        let login = match &spec.basic_auth {
            Some(basic) => Some((
                required("basicAuth.username", &basic.username)?,
                required("basicAuth.password", &basic.password)?,
            )),
            None => None,
        };
        match (&spec.webhook, &spec.email) {
            (Some(webhook), _) => {
                let url = optional("webhook.urlFrom", &webhook.url_from)?;
                let url = url.as_ref().unwrap_or(&webhook.url);
                let token = optional("bearerToken", &spec.bearer_token)?;
                Webhook::new(url, Format::of(webhook), trust, login, token).map(Self::Webhook)
            }
            (None, Some(email)) => {
                let client = email.oauth2.as_ref().map(|spec| {
                    let secret = required("email.oauth2.clientSecret", &spec.client_secret)?;
                    oauth2::Client::new(spec, &secret, trust.clone())
                });
                Mailer::new(email, trust, login, client.transpose()?).map(Self::Mail)
            }
            (None, None) => Err("spec.webhook: set webhook or email".to_owned()),
        }
    }

    /// `postponed` names a mail's only recipients, if the others have it already.
    pub(crate) async fn send(
        &self,
        outbound: &Outbound,
        message: &Message,
        postponed: Option<&[String]>,
    ) -> Outcome {
        let sending = async {
            match self {
                Self::Webhook(webhook) => webhook.send(outbound, message).await,
                Self::Mail(mailer) => mailer.send(outbound, message, postponed).await,
            }
        };
        let outcome = timeout(SEND_WAIT, sending).await;
        outcome.unwrap_or_else(|_elapsed| {
            let error = self.silence();
            // Alertmanager's messages cannot be narrowed.
            let blame = match self {
                Self::Webhook(webhook) if webhook.is_alertmanager() => Blame::Receiver,
                Self::Webhook(_) | Self::Mail(_) => Blame::Unclear,
            };
            Err(Failure {
                blame,
                ..error.into()
            })
        })
    }

    fn silence(&self) -> String {
        let advice = match self {
            // Such a server waits for the client's first word, and we wait for its greeting.
            Self::Mail(mailer) if !mailer.begins_with_tls() => {
                ": if its port begins with TLS, as 465 does, set spec.email.security to TLS"
            }
            Self::Mail(_) | Self::Webhook(_) => "",
        };
        format!("the receiver did not respond within {SEND_WAIT:?}{advice}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn silent_mail_server_may_wait_for_tls() {
        for (security, is_advised) in [("", true), ("None", true), ("TLS", false)] {
            let email =
                json!({"server": "mail:465", "from": "a@b", "to": ["c@d"], "security": security});
            let mailer = Mailer::new(&from_value(email).unwrap(), Trust::System, None, None);
            let error = Receiver::Mail(mailer.unwrap()).silence();
            assert_eq!(error.contains("spec.email.security"), is_advised, "{error}");
        }
    }
}
