//! Finds the route of a URL. The proxy knows best, but it has no route for an object that nobody serves.

use anyhow::{Context, bail};
use fairlead_api::ingress::route;
use fairlead_views::{doctor::Subject, query};
use serde::Serialize;

use super::{
    state::hosts,
    world::{ROUTES, World},
};
use crate::source::Source;

/// A request's predicted way through a proxy.
#[derive(Serialize)]
pub(super) struct Outcome {
    pub(super) outcome: String,
    /// The status, if the proxy answers itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<u16>,
    /// Whether no rule matches, or the proxy answers with an error of its own.
    pub(super) fails: bool,
}

pub(super) struct Found {
    pub(super) outcome: Option<Outcome>,
    pub(super) route: Subject,
    /// Those of the matching rule. Empty if they are not known.
    pub(super) services: Vec<Subject>,
}

pub(super) async fn follow(source: &Source, url: &str, is_confined: bool) -> anyhow::Result<Found> {
    let host =
        host_of(url).with_context(|| format!("{url:?} is no URL of the form https://HOST/PATH"))?;
    let query = query::HttpTrace {
        url: Some(url.to_owned()),
        ..query::HttpTrace::default()
    };
    // The objects still tell much if no node answers.
    let traces = source.view(&query).await.unwrap_or_default();
    let trace = traces
        .into_iter()
        .find_map(|reply| Some((reply.node, reply.body?)));
    let outcome = trace.as_ref().map(|(_, trace)| Outcome {
        outcome: trace.outcome.clone(),
        status: trace.status,
        fails: trace
            .status
            .is_some_and(|it| it >= 500 || (trace.route.is_none() && it >= 400)),
    });
    if let Some((node, trace)) = trace.filter(|(_, trace)| trace.route.is_some()) {
        let routes = source.ask(&node, &query::Http::default()).await?;
        let rule = routes
            .iter()
            .find(|rule| Some(&rule.key) == trace.route.as_ref());
        if let Some((rule, (namespace, name))) =
            rule.and_then(|it| Some((it, it.object.split_once('/')?)))
        {
            let route = match route::source(name) {
                Some((_, name)) => Subject::new(route::KIND, namespace, name),
                None => Subject::new(&rule.kind, namespace, name),
            };
            let names = rule
                .backends
                .iter()
                .filter_map(|it| it.name.as_ref()?.rsplit_once(':')?.0.split_once('/'));
            let services = names
                .map(|(namespace, name)| Subject::new("Service", namespace, name))
                .collect();
            return Ok(Found {
                outcome,
                route,
                services,
            });
        }
    }
    let (client, own) = (
        source.control_plane()?,
        source.namespace().unwrap_or("default"),
    );
    let mut world = World::list(client, if is_confined { own } else { "" }, &ROUTES).await?;
    if !is_confined && !world.unread.is_empty() {
        world = World::list(client, own, &ROUTES).await?;
    }
    let Some(route) = with_host(&world, &host) else {
        let scope = match world.namespace.as_str() {
            "" => String::new(),
            namespace => format!(" of the namespace {namespace}"),
        };
        bail!("no Ingress or route{scope} has the host {host}");
    };
    Ok(Found {
        outcome,
        route,
        services: Vec::new(),
    })
}

pub(super) fn host_of(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority
        .rsplit_once(':')
        .filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = host
        .map_or(authority, |(host, _)| host)
        .trim_end_matches('.');
    (["http", "https"].contains(&scheme) && !host.is_empty()).then(|| host.to_ascii_lowercase())
}

/// An object that names the host wins against one whose wildcard covers it.
pub(super) fn with_host(world: &World, host: &str) -> Option<Subject> {
    let find = |fits: &dyn Fn(&str) -> bool| {
        let mut all = world.objects.iter();
        all.find(|(_, object)| hosts(object).into_iter().any(fits))
    };
    let covers = |name: &str| {
        name.strip_prefix('*')
            .is_some_and(|end| host.ends_with(end))
    };
    Some(
        find(&|name| name == host)
            .or_else(|| find(&covers))?
            .0
            .clone(),
    )
}
