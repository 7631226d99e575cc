//! Turns a kubeconfig's user into headers.

use std::path::PathBuf;

use base64::{Engine, engine::general_purpose::STANDARD};
use fairlead_pki::Leaf;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::plugin::Plugin;
use crate::{Profile, profile::User};

/// Where the header `Authorization` comes from.
pub(super) enum Login {
    Fixed(Option<HeaderValue>),
    /// Read for each request, because such tokens rotate.
    TokenFile {
        path: PathBuf,
        /// For when the file cannot be read.
        fallback: Option<HeaderValue>,
    },
    Plugin(Box<Plugin>),
}

impl Login {
    /// Follows kubectl's order. A plugin runs only for a user without other credentials.
    pub(super) fn new(profile: &mut Profile) -> Result<Self, String> {
        let user = std::mem::take(&mut profile.user);
        let token = Some(&user.token).filter(|token| !token.is_empty());
        let token = token.map(|token| bearer(token)).transpose()?;
        if !user.username.is_empty() {
            if token.is_some() {
                return Err("token and username exclude each other: remove one".to_owned());
            }
            let pair = format!("{}:{}", user.username, user.password);
            return Ok(Self::Fixed(Some(basic(pair.as_bytes()))));
        }
        if !user.token_file.as_os_str().is_empty() {
            return Ok(Self::TokenFile {
                path: user.token_file,
                fallback: token,
            });
        }
        if token.is_some() {
            return Ok(Self::Fixed(token));
        }
        if let Some(provider) = user.auth_provider {
            if provider.name != "oidc" {
                let name = provider.name;
                return Err(format!("auth-provider {name:?} is unknown: use exec"));
            }
            let token = provider.config.get("id-token").and_then(Option::as_ref);
            let token = token.ok_or("auth-provider has no id-token: run kubectl to get one")?;
            return Ok(Self::Fixed(Some(bearer(token)?)));
        }
        Ok(match user.exec.filter(|_| profile.leaf.is_none()) {
            Some(exec) => Self::Plugin(Box::new(Plugin::new(exec, profile)?)),
            None => Self::Fixed(None),
        })
    }

    /// The header, and a plugin's certificate.
    pub(super) async fn current(&self) -> Result<(Option<HeaderValue>, Option<Leaf>), String> {
        let header = match self {
            Self::Fixed(header) => header.clone(),
            Self::TokenFile { path, fallback } => match tokio::fs::read_to_string(path).await {
                Ok(token) => Some(bearer(&token)?),
                Err(_) if fallback.is_some() => fallback.clone(),
                Err(error) => return Err(format!("tokenFile {}: {error}", path.display())),
            },
            Self::Plugin(plugin) => {
                let (token, leaf) = plugin.credentials().await?;
                return Ok((token.as_deref().map(bearer).transpose()?, leaf));
            }
        };
        Ok((header, None))
    }
}

/// The headers for `as` and its companions.
pub(super) fn impersonation(user: &User) -> Result<HeaderMap, String> {
    let single = [("user", &user.as_user), ("uid", &user.as_uid)];
    let single = single.into_iter().filter(|(_, value)| !value.is_empty());
    let groups = user.as_groups.iter().map(|group| ("group", group));
    let plain = single.chain(groups);
    let plain = plain.map(|(name, value)| (name.to_owned(), value));
    let extra = user.as_user_extra.iter().flat_map(|(key, values)| {
        let name = format!("extra-{}", utf8_percent_encode(key, NON_ALPHANUMERIC));
        values.iter().map(move |value| (name.clone(), value))
    });
    let mut headers = HeaderMap::new();
    for (name, value) in plain.chain(extra) {
        let header = HeaderName::try_from(format!("impersonate-{name}")).ok();
        let (header, value) = header
            .zip(HeaderValue::from_bytes(value.as_bytes()).ok())
            .ok_or_else(|| format!("{value:?} cannot be impersonated: it fits no header"))?;
        headers.append(header, value);
    }
    if user.as_user.is_empty() && !headers.is_empty() {
        return Err("as-uid, as-groups and as-user-extra need a user: set `as`".to_owned());
    }
    Ok(headers)
}

/// RFC 7617. `pair` is `user:password`.
pub(super) fn basic(pair: &[u8]) -> HeaderValue {
    let text = format!("Basic {}", STANDARD.encode(pair));
    HeaderValue::try_from(text).expect("base64 is printable")
}

fn bearer(token: &str) -> Result<HeaderValue, String> {
    HeaderValue::try_from(format!("Bearer {}", token.trim()))
        .map_err(|_| "the token must be one line of printable characters".to_owned())
}
