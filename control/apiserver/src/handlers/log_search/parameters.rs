//! Reads and checks the query of a search.

use fairlead_api::{log_pattern::LogPattern, selector::LabelSelector, status::Status};
use fairlead_registry::step_aside;
use fairlead_views::{
    logs::{Search, TAIL_LINES_MAX},
    moment,
};
use tokio::sync::Semaphore;

use crate::query::Query;

const NAMES: [&str; 11] = [
    "labelSelector",
    "container",
    "node",
    "since",
    "until",
    "grep",
    "ignoreCase",
    "tail",
    "limit",
    "follow",
    "timeout",
];

/// One expression is compiled at a time. Ignoring the case of wide Unicode classes can take a second.
static COMPILING: Semaphore = Semaphore::const_new(1);

#[derive(Debug)]
pub(super) struct Parameters {
    /// Without its namespace and its target.
    pub(super) search: Search,
    /// Only this many of the first lines.
    pub(super) limit: Option<u64>,
    pub(super) node: Option<String>,
}

impl Parameters {
    pub(super) fn parse(query: &Query) -> Result<Self, Status> {
        let refuse = |message: &str| Err(Status::bad_request(message));
        if let Some((name, _)) = query.iter().find(|(name, _)| !NAMES.contains(name)) {
            return refuse(&format!(
                "unknown parameter {name:?}: use {}",
                NAMES.join(", ")
            ));
        }
        let text = |name: &str| query.get(name).map(str::to_owned);
        let time = |name: &str| {
            let time = query.get(name).map(moment::parse);
            time.transpose()
                .map_err(|why| Status::bad_request(format!("{name}: {why}")))
        };
        let search = Search {
            selectors: Vec::from_iter(text("labelSelector")),
            container: text("container"),
            since: time("since")?,
            until: time("until")?,
            grep: text("grep"),
            ignore_case: query.flag("ignoreCase")?.unwrap_or(false),
            tail: (query.number("tail")?).map(|lines| lines.try_into().unwrap_or(usize::MAX)),
            follow: query.flag("follow")?.unwrap_or(false),
            ..Search::default()
        };
        for selector in &search.selectors {
            LabelSelector::parse(selector)?;
        }
        let limit = query.number("limit")?;
        if search.tail.is_some_and(|lines| lines > TAIL_LINES_MAX) {
            return refuse(&format!(
                "tail: at most {TAIL_LINES_MAX}; select by time to get more"
            ));
        }
        if limit == Some(0) {
            return refuse("limit: at least 1");
        }
        if search.follow && search.until.is_some() {
            return refuse("follow and until exclude each other");
        }
        if let (Some(since), Some(until)) = (search.since, search.until)
            && since >= until
        {
            return refuse(&format!(
                "since ({since:.0}) must be before until ({until:.0}); a duration counts back from now"
            ));
        }
        Ok(Self {
            search,
            limit,
            node: text("node"),
        })
    }
}

/// Refuses an expression that the nodes could not compile.
pub(super) async fn check_grep(search: &Search) -> Result<(), Status> {
    let Some(source) = &search.grep else {
        return Ok(());
    };
    // Otherwise a queue of searches would take all seats of their priority level.
    fairlead_outbound::release_held();
    let _turn = COMPILING.acquire().await;
    let compiled = step_aside(|| LogPattern::new(source, search.ignore_case));
    compiled.map(drop).map_err(Status::bad_request)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn expression_is_checked_only_in_its_turn() {
        let parsed = Parameters::parse(&Query::parse(Some("grep=a("))).unwrap();
        let turn = COMPILING.acquire().await;
        assert!(check_grep(&parsed.search).now_or_never().is_none());
        drop(turn);
        let refusal = check_grep(&parsed.search).await.unwrap_err();
        assert!(
            refusal.code == 400 && refusal.message.contains("unclosed group"),
            "{refusal}"
        );
    }

    #[test]
    fn mistake_names_its_parameter() {
        for (query, expected) in [
            ("sinse=1h", "unknown parameter \"sinse\""),
            ("since=12", "since: give an age"),
            ("since=1h&until=2h", "must be before until"),
            ("until=1h&follow", "exclude each other"),
            ("tail=10001", "tail: at most 10000"),
            ("limit=0", "limit: at least 1"),
        ] {
            let refusal = Parameters::parse(&Query::parse(Some(query))).unwrap_err();
            assert!(
                refusal.code == 400 && refusal.message.contains(expected),
                "{refusal}"
            );
        }
    }
}
