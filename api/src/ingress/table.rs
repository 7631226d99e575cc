//! The annotations of ingress-nginx, and what Fairlead does with each. `docs/reference/http/ingress.md` lists them too.

use super::{
    snippet::Context,
    syntax::Syntax::{self, *},
};

pub(super) const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// What depends on an annotation.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Weight {
    /// If it cannot be honoured, it is ignored.
    Optional,
    /// Without it, requests would go astray or exceed a limit. If it cannot be honoured, the Ingress is not served.
    Vital,
    /// As `Vital`, and it restricts who is served. An empty value is then invalid, not absent.
    Guard,
}

/// An annotation that is honoured.
pub(super) struct Honoured {
    pub(super) key: Key,
    pub(super) name: &'static str,
    pub(super) weight: Weight,
    pub(super) syntax: Syntax,
    /// The annotation without which it means nothing.
    pub(super) needs: Option<Key>,
}

/// Annotations that are not honoured.
pub(super) struct Lacking {
    /// `name=value` has a value that asks for what the proxy does anyway.
    pub(super) names: &'static [&'static str],
    pub(super) weight: Weight,
    pub(super) why: &'static str,
}

macro_rules! honoured {
    (@needs) => { None };
    (@needs $key:ident) => { Some(Key::$key) };
    ($($key:ident $name:literal $weight:ident $syntax:expr $(=> $needs:ident)?;)+) => {
        /// An annotation below `nginx.ingress.kubernetes.io/` that is honoured.
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Key {
            $(#[doc = $name] $key,)+
        }

        /// In the order of [`Key`].
        pub(super) const HONOURED: &[Honoured] = &[$(Honoured {
            key: Key::$key,
            name: $name,
            weight: Weight::$weight,
            syntax: $syntax,
            needs: honoured!(@needs $($needs)?),
        },)+];
    };
}

const SECONDS: Syntax = Number(1, 2_000_000);
const COUNT: Syntax = Number(0, 1_000_000_000);
const REDIRECT_CODE: Syntax = OneOf(&["301", "302", "303", "307", "308"]);

honoured! {
    UseRegex "use-regex" Vital Flag;
    RewriteTarget "rewrite-target" Vital Template;
    ForwardedPrefix "x-forwarded-prefix" Optional LocalPath;
    UpstreamVhost "upstream-vhost" Vital Authority;
    CustomHeaders "custom-headers" Vital Reference;
    ServerAlias "server-alias" Optional Hosts;
    ConfigurationSnippet "configuration-snippet" Vital Directives(Context::Paths);
    ServerSnippet "server-snippet" Vital Directives(Context::Server);

    SslRedirect "ssl-redirect" Optional Flag;
    ForceSslRedirect "force-ssl-redirect" Vital Flag;
    AppRoot "app-root" Optional LocalPath;
    WwwRedirect "from-to-www-redirect" Optional Flag;
    PermanentRedirect "permanent-redirect" Vital Location;
    PermanentRedirectCode "permanent-redirect-code" Optional REDIRECT_CODE => PermanentRedirect;
    TemporalRedirect "temporal-redirect" Vital Location;
    TemporalRedirectCode "temporal-redirect-code" Optional REDIRECT_CODE => TemporalRedirect;

    BackendProtocol "backend-protocol" Vital OneOf(&["HTTP", "HTTPS", "AUTO_HTTP", "GRPC", "GRPCS"]);
    SslPassthrough "ssl-passthrough" Vital Flag;
    ProxySslSecret "proxy-ssl-secret" Vital SecretReference;
    ProxySslVerify "proxy-ssl-verify" Vital Switch => ProxySslSecret;
    ProxySslName "proxy-ssl-name" Vital Host;
    BodySize "proxy-body-size" Vital Size;
    RequestBuffering "proxy-request-buffering" Optional Switch;
    ConnectTimeout "proxy-connect-timeout" Optional SECONDS;
    ReadTimeout "proxy-read-timeout" Optional SECONDS;
    SendTimeout "proxy-send-timeout" Optional SECONDS;
    NextUpstream "proxy-next-upstream" Optional Failures;
    NextUpstreamTries "proxy-next-upstream-tries" Optional Number(0, 10);
    NextUpstreamTimeout "proxy-next-upstream-timeout" Optional Number(0, 2_000_000);
    HashBy "upstream-hash-by" Optional HashKey;
    RedirectFrom "proxy-redirect-from" Optional UrlStart => RedirectTo;
    RedirectTo "proxy-redirect-to" Optional UrlStart => RedirectFrom;
    CustomErrors "custom-http-errors" Optional Statuses;
    SparesPodsErrors "disable-proxy-intercept-errors" Optional Flag;
    DefaultBackend "default-backend" Optional Reference;

    Affinity "affinity" Optional OneOf(&["cookie"]);
    CookieName "session-cookie-name" Optional Token => Affinity;
    CookiePath "session-cookie-path" Optional CookieScope => Affinity;
    CookieDomain "session-cookie-domain" Optional Domain => Affinity;
    CookieMaxAge "session-cookie-max-age" Optional COUNT => Affinity;
    CookieExpires "session-cookie-expires" Optional COUNT => Affinity;
    CookieSameSite "session-cookie-samesite" Optional OneOf(&["Strict", "Lax", "None"]) => Affinity;

    Allowlist "allowlist-source-range" Guard Networks;
    Whitelist "whitelist-source-range" Guard Networks;
    Denylist "denylist-source-range" Guard Networks;
    LimitRps "limit-rps" Guard COUNT;
    LimitRpm "limit-rpm" Guard COUNT;
    LimitConnections "limit-connections" Guard COUNT;
    LimitBurst "limit-burst-multiplier" Vital Number(1, 1000);
    LimitAllowlist "limit-allowlist" Optional Networks;
    LimitWhitelist "limit-whitelist" Optional Networks;

    AuthType "auth-type" Guard OneOf(&["basic"]) => AuthSecret;
    AuthSecret "auth-secret" Guard SecretReference => AuthType;
    AuthSecretType "auth-secret-type" Vital OneOf(&["auth-file", "auth-map"]) => AuthSecret;
    AuthRealm "auth-realm" Optional Line => AuthSecret;
    AuthUrl "auth-url" Guard Server;
    AuthMethod "auth-method" Vital Token => AuthUrl;
    AuthSignin "auth-signin" Vital Location => AuthUrl;
    AuthResponseHeaders "auth-response-headers" Vital Tokens => AuthUrl;
    AuthSnippet "auth-snippet" Vital Directives(Context::Question) => AuthUrl;
    AuthTlsSecret "auth-tls-secret" Guard SecretReference;
    AuthTlsVerify "auth-tls-verify-client" Vital OneOf(&["on", "off", "optional", "optional_no_ca"]) => AuthTlsSecret;
    AuthTlsPass "auth-tls-pass-certificate-to-upstream" Optional Flag => AuthTlsSecret;
    AuthTlsErrorPage "auth-tls-error-page" Optional FixedUrl => AuthTlsSecret;

    Cors "enable-cors" Optional Flag;
    CorsOrigins "cors-allow-origin" Vital Origins => Cors;
    CorsMethods "cors-allow-methods" Vital Tokens => Cors;
    CorsHeaders "cors-allow-headers" Vital Tokens => Cors;
    CorsExposed "cors-expose-headers" Optional Tokens => Cors;
    CorsCredentials "cors-allow-credentials" Vital Flag => Cors;
    CorsMaxAge "cors-max-age" Optional COUNT => Cors;

    Canary "canary" Vital Flag;
    CanaryHeader "canary-by-header" Vital Token => Canary;
    CanaryHeaderValue "canary-by-header-value" Vital Line => CanaryHeader;
    CanaryHeaderPattern "canary-by-header-pattern" Vital Pattern => CanaryHeader;
    CanaryCookie "canary-by-cookie" Vital Token => Canary;
    CanaryWeight "canary-weight" Vital COUNT => Canary;
    CanaryWeightTotal "canary-weight-total" Vital Number(1, 1_000_000_000) => Canary;
}

pub(super) const LACKING: &[Lacking] = &[
    Lacking {
        names: &["stream-snippet"],
        weight: Weight::Guard,
        why: "the proxy is not nginx; use a Service of the type LoadBalancer, or a TCPRoute",
    },
    Lacking {
        names: &[
            "enable-modsecurity=false",
            "enable-owasp-core-rules=false",
            "modsecurity-snippet",
        ],
        weight: Weight::Guard,
        why: "the proxy has no web application firewall; run one before the application, and remove this",
    },
    Lacking {
        names: &["auth-tls-match-cn"],
        weight: Weight::Guard,
        why: "the proxy checks no subject; let the application check the header ssl-client-subject-dn, and remove this",
    },
    Lacking {
        names: &["auth-proxy-set-headers"],
        weight: Weight::Guard,
        why: "the proxy adds no headers for the authentication server; use the query of auth-url",
    },
    Lacking {
        names: &["enable-global-auth=false"],
        weight: Weight::Guard,
        why: "there is no global authentication; use auth-url",
    },
    Lacking {
        names: &["satisfy=all"],
        weight: Weight::Optional,
        why: "a request must pass all checks",
    },
    Lacking {
        names: &[
            "proxy-buffering=off",
            "proxy-buffer-size",
            "proxy-buffers-number",
            "proxy-busy-buffers-size",
            "proxy-max-temp-file-size=0",
            "client-body-buffer-size",
        ],
        weight: Weight::Optional,
        why: "the proxy streams responses, and needs no buffer sizes",
    },
    Lacking {
        names: &[
            "auth-cache-key",
            "auth-cache-duration",
            "auth-keepalive",
            "auth-keepalive-requests",
            "auth-keepalive-share-vars=false",
            "auth-keepalive-timeout",
        ],
        weight: Weight::Optional,
        why: "the proxy asks the authentication server for each request, over connections that it keeps",
    },
    Lacking {
        names: &["auth-tls-verify-depth", "proxy-ssl-verify-depth"],
        weight: Weight::Optional,
        why: "a chain may have up to 6 intermediate certificates",
    },
    Lacking {
        names: &[
            "ssl-ciphers",
            "ssl-prefer-server-ciphers=false",
            "proxy-ssl-ciphers",
            "proxy-ssl-protocols",
            "proxy-ssl-server-name=on",
        ],
        weight: Weight::Optional,
        why: "the proxy always uses SNI, and TLS 1.2 or 1.3 with ECDHE and AEAD ciphers",
    },
    Lacking {
        names: &[
            "load-balance",
            "upstream-hash-by-subset=false",
            "upstream-hash-by-subset-size",
            "service-upstream=false",
        ],
        weight: Weight::Optional,
        why: "the proxy chooses a pod with few requests; to keep a client at one pod, use affinity or upstream-hash-by",
    },
    Lacking {
        names: &[
            "affinity-mode=persistent",
            "affinity-canary-behavior=sticky",
            "session-cookie-change-on-failure=true",
            "session-cookie-conditional-samesite-none=false",
            "session-cookie-secure=true",
        ],
        weight: Weight::Optional,
        why: "the cookie is the same for all browsers, is Secure over HTTPS, and names its pod for as long as that works",
    },
    Lacking {
        names: &[
            "enable-access-log=true",
            "enable-rewrite-log=false",
            "enable-opentelemetry=false",
            "opentelemetry-operation-name",
            "opentelemetry-trust-incoming-span",
            "modsecurity-transaction-id",
        ],
        weight: Weight::Optional,
        why: "the proxy has only an access log, which ProxySettings turns on or off",
    },
    Lacking {
        names: &["mirror-target", "mirror-host", "mirror-request-body"],
        weight: Weight::Optional,
        why: "to mirror requests, use an HTTPRoute",
    },
    Lacking {
        names: &[
            "auth-always-set-cookie=true",
            "auth-request-redirect",
            "auth-signin-redirect-param=rd",
            "connection-proxy-header",
            "fastcgi-index",
            "fastcgi-params-configmap",
            "http2-push-preload=false",
            "limit-rate=0",
            "limit-rate-after=0",
            "preserve-trailing-slash=true",
            "proxy-cookie-domain=off",
            "proxy-cookie-path=off",
            "proxy-http-version=1.1",
            "relative-redirects=true",
            "use-port-in-redirects=false",
        ],
        weight: Weight::Optional,
        why: "the proxy does not support it",
    },
];

/// The domains of other ingress controllers' annotations, with their subdomains.
pub(super) const FOREIGN_DOMAINS: &[&str] = &[
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "konghq.com",
    "projectcontour.io",
    "ingress.cilium.io",
];

/// An unknown annotation probably protects something if its name has one of these.
pub(super) const PROTECTING_WORDS: &[&str] = &[
    "auth",
    "snippet",
    "source-range",
    "whitelist",
    "allowlist",
    "allow-list",
    "blacklist",
    "denylist",
    "deny-list",
    "inbound-cidrs",
    "middlewares",
    "tls.options",
    "plugins",
    "modsecurity",
    "waf",
    "jwt",
];

impl Key {
    pub(super) fn entry(self) -> &'static Honoured {
        &HONOURED[self as usize]
    }

    /// Its name, without the prefix.
    pub fn name(self) -> &'static str {
        self.entry().name
    }

    /// Its location in an Ingress, for messages.
    pub fn field(self) -> String {
        format!("metadata.annotations[{PREFIX}{}]", self.entry().name)
    }
}

/// The row of an annotation that is not honoured, and its harmless value.
pub(super) fn lacking(name: &str) -> Option<(&'static Lacking, &'static str)> {
    LACKING.iter().find_map(|row| {
        let mut spelled = row.names.iter().map(|&one| split(one));
        let (_, harmless) = spelled.find(|(own, _)| *own == name)?;
        Some((row, harmless))
    })
}

pub(super) fn split(spelled: &str) -> (&str, &str) {
    spelled.split_once('=').unwrap_or((spelled, ""))
}
