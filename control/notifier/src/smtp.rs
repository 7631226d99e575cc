//! Hands a mail to a server. lettre speaks SMTP over a connection of `Outbound`, so the server can be a Service.

pub(crate) mod oauth2;
mod transport;

use std::{error::Error as _, time::Duration};

use fairlead_api::{error_chain, notifier::Email};
use fairlead_outbound::{Outbound, Socket, Trust};
use lettre::{
    Address,
    transport::smtp::{
        Error,
        authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism},
        client::AsyncSmtpConnection,
        commands::{Data, Mail, Rcpt, Starttls},
        extension::ClientId,
    },
};
use tokio::{
    io::{self, AsyncReadExt},
    time::timeout,
};

use self::transport::Transport;
use crate::{
    format::mail,
    message::{Blame, Complaint, Failure, Message, Outcome},
    server::{Login, Server, advised, explain},
};

/// The server has the mail by then, so its silence must not count as a failure.
const QUIT_WAIT: Duration = Duration::from_secs(1);
/// lettre begins a session by reading a greeting, but a server sends none after STARTTLS.
const GREETING: &[u8] = b"220 secured\r\n";

pub(crate) struct Mailer {
    server: Server,
    security: String,
    from: Address,
    to: Vec<Address>,
    credentials: Option<Credentials>,
    client: Option<Box<oauth2::Client>>,
}

impl Mailer {
    pub(crate) fn new(
        email: &Email,
        trust: Trust,
        login: Option<Login>,
        client: Option<oauth2::Client>,
    ) -> Result<Self, String> {
        let server = email.server.rsplit_once(':');
        let server = server.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = server.ok_or("spec.email.server: must be host:port")?;
        let address = |field: &str, text: &str| {
            text.parse::<Address>()
                .map_err(|error| format!("spec.email.{field}: {error}"))
        };
        let to = email.to.iter().map(|text| address("to", text));
        Ok(Self {
            server: Server::new(host, port, trust),
            security: email.security.clone(),
            from: address("from", &email.from)?,
            to: to.collect::<Result<_, _>>()?,
            credentials: login.map(|(user, password)| Credentials::new(user, password)),
            client: client.map(Box::new),
        })
    }

    pub(crate) fn begins_with_tls(&self) -> bool {
        self.security == "TLS"
    }

    /// lettre's own `send` gives up at the first refused recipient, but one bad address must not silence the others.
    ///
    /// `postponed` names the only recipients, if the others have the message already.
    pub(crate) async fn send(
        &self,
        outbound: &Outbound,
        message: &Message,
        postponed: Option<&[String]>,
    ) -> Outcome {
        let mail = mail::compose(&self.from, &self.to, message);
        let mail = mail.map_err(|error| format!("spec.email: {error}"))?;
        let mut session = self.open(outbound).await?;
        let sender = Mail::new(Some(self.from.clone()), Vec::new());
        step("spec.email.from", session.command(sender).await)?;
        let (mut complaint, mut has_recipient) = (None::<Complaint>, false);
        for (index, address) in self.to.iter().enumerate() {
            if postponed.is_some_and(|only| !only.contains(&address.to_string())) {
                continue;
            }
            let recipient = Rcpt::new(address.clone(), Vec::new());
            let reply = session.command(recipient).await;
            let is_final = reply.as_ref().is_err_and(Error::is_permanent);
            let Err(error) = step(&format!("spec.email.to[{index}]"), reply) else {
                has_recipient = true;
                continue;
            };
            let complaint = complaint.get_or_insert_default();
            if complaint.error.is_empty() || (is_final && !complaint.is_final) {
                (complaint.error, complaint.is_final) = (error, is_final);
            }
            complaint
                .postponed
                .extend((!is_final).then(|| address.to_string()));
        }
        if has_recipient {
            step("the mail", session.command(Data).await)?;
            let reply = session.message(&mail).await;
            let blame = match reply.as_ref().is_err_and(Error::is_permanent) {
                true => Blame::Message,
                false => Blame::Unclear,
            };
            step("the mail", reply).map_err(|error| Failure {
                blame,
                ..Failure::from(error)
            })?;
        }
        let _answered_already = timeout(QUIT_WAIT, session.quit()).await;
        if !has_recipient && postponed.is_none() {
            return Err(complaint.unwrap_or_default().error.into());
        }
        Ok(complaint)
    }

    async fn open(&self, outbound: &Outbound) -> Result<AsyncSmtpConnection, String> {
        let dialled = outbound.dial(&self.server.destination).await;
        let socket = dialled.map_err(|cause| explain(&cause))?;
        let socket = match self.security.as_str() {
            "None" => socket,
            "TLS" => self.secure(socket).await?,
            _ => self.start_tls(socket).await?,
        };
        let mut session = self.greet(Transport::new(socket)).await?;
        if let Some(credentials) = &self.credentials {
            let reply = session.auth(DEFAULT_MECHANISMS, credentials).await;
            step("spec.basicAuth", reply)?;
        }
        if let Some(client) = &self.client {
            let credentials =
                Credentials::new(self.from.to_string(), client.token(outbound).await?);
            let reply = session.auth(&[Mechanism::Xoauth2], &credentials).await;
            step("the token of spec.email.oauth2", reply)?;
        }
        Ok(session)
    }

    async fn greet(&self, transport: Transport) -> Result<AsyncSmtpConnection, String> {
        let hello = ClientId::Domain(self.from.domain().to_owned());
        let greeted = AsyncSmtpConnection::connect_with_transport(Box::new(transport), &hello);
        step("the connection", greeted.await)
    }

    /// lettre's own handshake refuses a trusted certificate that calls itself an authority, as OpenSSL's do by default.
    async fn secure(&self, socket: Box<dyn Socket>) -> Result<Box<dyn Socket>, String> {
        let secured = self.server.tls.start(socket).await;
        secured.map_err(|error| advised(format!("TLS failed: {}", error_chain(&error)), &error))
    }

    /// The session in clear text ends here with all that it has read, as RFC 3207 §4.2 demands.
    async fn start_tls(&self, socket: Box<dyn Socket>) -> Result<Box<dyn Socket>, String> {
        let transport = Transport::new(socket);
        let mut session = self.greet(transport.clone()).await?;
        if !session.can_starttls() {
            let error = "the mail server does not offer STARTTLS: check spec.email.security";
            return Err(error.to_owned());
        }
        step("STARTTLS", session.command(Starttls).await)?;
        let (reader, writer) = io::split(self.secure(Box::new(transport)).await?);
        Ok(Box::new(io::join(GREETING.chain(reader), writer)))
    }
}

/// Words the failure of `what` without the reply's text, which may quote the user's name.
fn step<T>(what: &str, result: Result<T, Error>) -> Result<T, String> {
    result.map_err(|error| match (error.status(), error.source()) {
        (Some(code), _) => format!("the mail server refused {what} with code {code}"),
        (None, Some(cause)) if !error.is_response() => {
            advised(format!("{what} failed: {cause}"), cause)
        }
        (None, _) => "the mail server closed the connection, or does not speak SMTP: check the port and spec.email.security".to_owned(),
    })
}
