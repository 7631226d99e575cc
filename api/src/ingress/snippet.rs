//! Translates the snippets of nginx's configuration in annotations. A snippet is translated whole, or not at all.

mod auth_response;
mod condition;
mod definitions;
mod directive;
mod header;
mod location;
mod new_path;

pub(super) use self::auth_response::without_unset;
use self::{
    auth_response::AuthVariables,
    definitions::Definitions,
    directive::{Directive, quoted},
};
pub use self::{
    condition::Hosts,
    header::HeaderEdit,
    location::{Location, Rewrite},
};
use super::Key;

const BYTES_MAX: usize = 16 << 10;
/// Of locations and rewrites together. Each may have a regular expression.
const RULES_MAX: usize = 16;
/// Each costs every request a pass over its headers.
const HEADERS_MAX: usize = 32;
/// Each can repeat a request's longest header.
const VARIABLES_MAX: usize = 16;

/// They change how nginx works, and not what it serves to whom.
const TUNING: &str = "access_log chunked_transfer_encoding client_body_buffer_size client_body_timeout \
    client_header_buffer_size client_header_timeout grpc_buffer_size grpc_socket_keepalive gzip gzip_buffers gzip_comp_level \
    gzip_disable gzip_http_version gzip_min_length gzip_proxied gzip_types gzip_vary http2_max_field_size \
    http2_max_header_size ignore_invalid_headers keepalive_requests keepalive_timeout large_client_header_buffers \
    log_not_found proxy_buffer_size proxy_buffering proxy_buffers proxy_busy_buffers_size proxy_cache_bypass \
    proxy_http_version proxy_max_temp_file_size proxy_no_cache proxy_pass_header proxy_socket_keepalive send_timeout \
    sendfile server_tokens tcp_nodelay tcp_nopush underscores_in_headers \
    aio aio_write client_body_in_single_buffer directio directio_alignment error_log etag gzip_static if_modified_since \
    keepalive_disable keepalive_time lingering_close lingering_time lingering_timeout log_subrequest msie_padding \
    open_file_cache open_file_cache_errors open_file_cache_min_uses open_file_cache_valid output_buffers postpone_output \
    proxy_headers_hash_bucket_size proxy_headers_hash_max_size proxy_temp_file_write_size read_ahead \
    reset_timedout_connection rewrite_log send_lowat sendfile_max_chunk ssl_buffer_size";

/// The block of nginx's configuration into which ingress-nginx puts a snippet.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Context {
    /// That of each path of the Ingress.
    Paths,
    Server,
    /// That of the question to an authentication server.
    Question,
}

/// What a snippet asks for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snippet {
    /// For the pod.
    pub request_headers: Vec<HeaderEdit>,
    /// The headers of the authentication server's response that `request_headers` read as the request's. In lower case.
    pub copied_headers: Vec<String>,
    /// Whether it has another `auth_request_set` than for a header. It then presumes an authentication server too.
    pub needs_login: bool,
    /// For the client.
    pub response_headers: Vec<HeaderEdit>,
    /// The first that matches applies.
    pub rewrites: Vec<Rewrite>,
    /// Only a `server-snippet` has any.
    pub locations: Vec<Location>,
    /// Directives that an annotation can say, each with that annotation's value.
    pub(super) settings: Vec<(Key, String)>,
    /// The annotations that would turn on what its directives turn off.
    pub(super) opposites: Vec<Key>,
}

/// The directives `allow` and `deny`, of which nginx takes the first that matches.
#[derive(Default)]
struct Access {
    denied: Vec<String>,
    allowed: Vec<String>,
    /// The verdict for all others, once there is one.
    admits_others: Option<bool>,
}

impl Snippet {
    /// # Errors
    /// Names the first directive that cannot be translated.
    pub(super) fn read(text: &str, context: Context) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("may have {} KiB; shorten it", BYTES_MAX >> 10));
        }
        let (mut snippet, mut access) = (Self::default(), Access::default());
        let mut directives = directive::parse(text)?;
        let sets = match context {
            Context::Paths | Context::Server => Definitions::resolve_sets(&mut directives)?,
            Context::Question => Definitions::default(),
        };
        let mut auth_variables = match context {
            Context::Paths => AuthVariables::take_from(&mut directives, &sets)?,
            Context::Server | Context::Question => AuthVariables::default(),
        };
        snippet.needs_login = auth_variables.has_others;
        directives.retain(|one| !is_tuning(one) && !auth_variables.passes_cookies(one));
        for directive in &mut directives {
            let taken = auth_variables.substitute(directive).and_then(|copied| {
                snippet.copied_headers.extend(copied);
                snippet.take(directive, context, &mut access)
            });
            taken.map_err(|why| format!("the directive {}: {why}", quoted(&directive.words[0])))?;
            snippet.check_size()?;
        }
        auth_variables.check_read()?;
        if context == Context::Server {
            snippet.check_new_paths()?;
        }
        snippet.settings.extend(access.settings());
        Ok(snippet)
    }

    /// Whether it keeps requests, or what a client says in them, from the pods.
    pub(super) fn guards(&self) -> bool {
        self.needs_login
            || !self.locations.is_empty()
            || !self.request_headers.is_empty()
            || !self.rewrites.is_empty()
    }

    /// Whether it has an `if` for `$host`.
    pub fn depends_on_host(&self) -> bool {
        self.rewrites.iter().any(|one| one.hosts.is_some())
    }

    /// Its edits of both kinds.
    pub fn headers(&self) -> impl Iterator<Item = &HeaderEdit> {
        self.request_headers.iter().chain(&self.response_headers)
    }

    fn take(
        &mut self,
        directive: &Directive,
        context: Context,
        access: &mut Access,
    ) -> Result<(), String> {
        use Context::{Paths, Question, Server};
        let words = Vec::from_iter(directive.words.iter().map(String::as_str));
        match (context, &words[..], &directive.block) {
            (Question, ["proxy_set_header", name, value], None)
                if header::is_in_question(name, value) => {}
            // ingress-nginx puts it into the question's own location, where nginx never runs it.
            (Question, ["auth_request_set", ..], None)
                if auth_response::definition(directive).is_some() => {}
            (Question, ..) => return Err(
                "an authentication server gets only the usual headers; use the query of auth-url"
                    .to_owned(),
            ),
            (Server, ["location", arguments @ ..], Some(block)) => {
                let block = Vec::from_iter(block.iter().filter(|one| !is_tuning(one)));
                self.locations.push(Location::of(arguments, &block)?);
            }
            (Paths, ["location", ..], _) => return Err("move it into server-snippet".to_owned()),
            // Every location of ingress-nginx sets headers itself, and so inherits none.
            (Server, ["proxy_set_header" | "grpc_set_header", _, _], None) => {}
            (Paths, ["proxy_set_header" | "grpc_set_header", name, value], None) => {
                self.request_headers
                    .extend(HeaderEdit::of_request(name, value)?);
            }
            (
                Paths,
                [
                    "more_set_input_headers" | "more_clear_input_headers",
                    lines @ ..,
                ],
                None,
            ) => {
                for (name, value) in lines.iter().map(|line| header::split(line)) {
                    self.request_headers
                        .extend(HeaderEdit::of_request(name, value)?);
                }
            }
            (_, ["more_set_headers" | "more_clear_headers", lines @ ..], None) => {
                for (name, value) in lines.iter().map(|line| header::split(line)) {
                    self.response_headers
                        .push(HeaderEdit::new(name, value, true)?);
                }
            }
            // It hides only the pod's header, wherever it stands.
            (_, ["proxy_hide_header", name], None) => self
                .response_headers
                .insert(0, HeaderEdit::new(name, "", true)?),
            (_, ["add_header", name, value] | ["add_header", name, value, "always"], None) => {
                self.response_headers
                    .push(HeaderEdit::new(name, value, false)?);
            }
            (_, ["if", arguments @ ..], Some(block)) => {
                self.rewrites
                    .push(condition::redirect(arguments, block, context)?);
            }
            (_, ["rewrite", arguments @ ..], None) => {
                self.rewrites.push(Rewrite::of(arguments, context)?);
            }
            (_, ["return", arguments @ ..], None) => match location::parse_return(arguments)? {
                (status @ ..400, url) => self.rewrites.push(Rewrite::of_all(status, url)),
                (403, _) if context == Paths && self.rewrites.is_empty() => {
                    *access = Access {
                        admits_others: Some(false),
                        ..Access::default()
                    };
                }
                _ => {
                    return Err(
                        "can have this status only in a location of server-snippet".to_owned()
                    );
                }
            },
            (Paths, [verdict @ ("allow" | "deny"), clients], None) => {
                access.add(*verdict == "allow", clients)?
            }
            (_, ["proxy_redirect" | "proxy_cache" | "expires", "off"], None) => {}
            (Paths, ["proxy_redirect", from, to], None) => self.change_redirects(from, to)?,
            (Paths, ["expires", "-1" | "epoch"], None) => self.forbid_reuse()?,
            (_, ["proxy_ssl_verify", "off"], None) => self.opposites.push(Key::ProxySslVerify),
            (Server, ["ssl_verify_client", "off"], None) => self.opposites.push(Key::AuthTlsSecret),
            (_, ["proxy_intercept_errors", "off"], None) => {
                self.opposites.push(Key::CustomErrors);
                // A location of ingress-nginx inherits it, and so escapes the error pages of its class.
                self.settings
                    .push((Key::SparesPodsErrors, "true".to_owned()));
            }
            (_, [name, value], None) if let Some(setting) = setting(name, value) => {
                self.settings.push(setting)
            }
            _ => {
                return Err(
                    "the proxy has nothing like it; use other annotations or an HTTPRoute"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }

    fn change_redirects(&mut self, from: &str, to: &str) -> Result<(), String> {
        if self
            .settings
            .iter()
            .any(|(key, _)| *key == Key::RedirectFrom)
        {
            return Err("may stand only once; remove the others".to_owned());
        }
        let pair = [(Key::RedirectFrom, from), (Key::RedirectTo, to)];
        self.settings
            .extend(pair.map(|(key, text)| (key, text.to_owned())));
        Ok(())
    }

    /// nginx does that after it has hidden the pod's headers, and before any `add_header`. No other `expires` is
    /// translated, because an edit applies to errors too, and caches would keep those.
    fn forbid_reuse(&mut self) -> Result<(), String> {
        let edits = self.response_headers.iter();
        let at = edits.take_while(|one| one.value.is_empty()).count();
        for (name, value) in [
            ("cache-control", "no-cache"),
            ("expires", "Thu, 01 Jan 1970 00:00:01 GMT"),
        ] {
            self.response_headers
                .insert(at, HeaderEdit::new(name, value, true)?);
        }
        Ok(())
    }

    fn check_size(&self) -> Result<(), String> {
        let variables = self.headers().flat_map(|one| one.value.matches('$'));
        for (count, most, what) in [
            (
                self.locations.len() + self.rewrites.len(),
                RULES_MAX,
                "locations and rewrites",
            ),
            (self.headers().count(), HEADERS_MAX, "headers"),
            (variables.count(), VARIABLES_MAX, "variables in headers"),
        ] {
            if count > most {
                return Err(format!("may have {most} {what}; remove some"));
            }
        }
        Ok(())
    }
}

impl Access {
    fn add(&mut self, allows: bool, clients: &str) -> Result<(), String> {
        match (allows, clients) {
            _ if self.admits_others.is_some() => {}
            (_, "all") => self.admits_others = Some(allows),
            (true, _) => self.allowed.push(clients.to_owned()),
            (false, _) if self.allowed.is_empty() => self.denied.push(clients.to_owned()),
            (false, _) => {
                return Err("must stand before each `allow`, unless it is `deny all`".to_owned());
            }
        }
        Ok(())
    }

    fn settings(mut self) -> impl Iterator<Item = (Key, String)> {
        if self.admits_others != Some(false) {
            self.allowed.clear();
        } else if self.allowed.is_empty() {
            self.denied = vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()];
        }
        let lists = [(Key::Allowlist, self.allowed), (Key::Denylist, self.denied)];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        lists.map(|(key, list)| (key, list.join(",")))
    }
}

fn is_tuning(directive: &Directive) -> bool {
    // With a semicolon missing, the next directive would pass for arguments.
    let (name, arguments) = (&directive.words[0], directive.words.len() - 1);
    let takes_more = name.starts_with("gzip_")
        || matches!(name.as_str(), "proxy_cache_bypass" | "proxy_no_cache");
    directive.block.is_none()
        && (arguments <= 2 || takes_more)
        && TUNING.split(' ').any(|one| one == name)
}

fn setting(name: &str, value: &str) -> Option<(Key, String)> {
    let key = match name {
        "client_max_body_size" => return Some((Key::BodySize, value.to_owned())),
        "proxy_request_buffering" => return Some((Key::RequestBuffering, value.to_owned())),
        "proxy_connect_timeout" | "grpc_connect_timeout" => Key::ConnectTimeout,
        "proxy_read_timeout" | "grpc_read_timeout" => Key::ReadTimeout,
        "proxy_send_timeout" | "grpc_send_timeout" => Key::SendTimeout,
        _ => return None,
    };
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
    let seconds = units.iter().find_map(|(unit, seconds)| {
        let count: u32 = value.strip_suffix(*unit)?.parse().ok()?;
        Some((u64::from(count) * seconds).to_string())
    });
    Some((key, seconds.unwrap_or_else(|| value.to_owned())))
}
