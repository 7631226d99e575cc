//! Translates the checkers of real servers into their service's one health check.

use std::{net::IpAddr, str::FromStr};

use super::{
    draft::{Item, commonest},
    scripts,
    server::Server,
    statement::{Statement, Timer},
    syntax::shell_words,
};

/// Each checker, our kind for it, and its default of `retry`. If a server has several checkers,
/// the earliest in this list wins, because it says the most.
const KINDS: [(&str, &str, u32); 8] = [
    ("SSL_GET", "https", 1),
    ("HTTP_GET", "http", 1),
    ("DNS_CHECK", "dns", 3),
    ("MISC_CHECK", "script", 0),
    ("SMTP_CHECK", "tcp", 1),
    ("TCP_CHECK", "tcp", 1),
    ("UDP_CHECK", "udp", 1),
    ("PING_CHECK", "ping", 1),
];
/// keepalived's defaults of `delay_loop` and `connect_timeout`.
const INTERVAL: Timer = Timer(60_000);
const TIMEOUT: Timer = Timer(5_000);

/// The checker of one server.
struct Checker<'a, 's> {
    line: &'a Statement,
    server: &'s Server<'a>,
    block: &'a Statement,
    root: &'a Statement,
    kind: &'static str,
    default_retry: u32,
}

/// The check that most servers of `block` have.
pub(super) fn translate<'a>(
    root: &'a Statement,
    block: &'a Statement,
    servers: &[Server<'a>],
) -> Option<Item<'a>> {
    let (mut checkers, mut unchecked) = (Vec::new(), Vec::new());
    for server in servers {
        match Checker::of(root, block, server) {
            Some(checker) => checkers.push(checker),
            None => unchecked.push(server.line),
        }
    }
    let needs_port = checkers.iter().any(|checker| {
        let port = checker.port();
        port.is_some() && port != checker.server.port
    });
    let drafts: Vec<_> = checkers.iter().map(|one| one.draft(needs_port)).collect();
    let texts: Vec<_> = drafts.iter().map(Item::inline).collect();
    let chosen = commonest(&texts)?;
    let index = texts.iter().position(|text| text == chosen)?;
    let applies = format!(
        "a service has one check, so that of {} applies",
        checkers[index].line.location
    );
    for (checker, text) in checkers.iter().zip(&texts) {
        if text != chosen {
            checker.line.lose(&applies);
        }
    }
    for line in unchecked {
        line.change(&applies);
    }
    drafts.into_iter().nth(index)
}

impl<'a, 's> Checker<'a, 's> {
    fn of(root: &'a Statement, block: &'a Statement, server: &'s Server<'a>) -> Option<Self> {
        let mut all = KINDS
            .into_iter()
            .flat_map(|(keyword, kind, default_retry)| {
                let lines = server.line.all(keyword).into_iter();
                lines.map(move |line| Self {
                    line,
                    server,
                    block,
                    root,
                    kind,
                    default_retry,
                })
            });
        let first = all.next()?;
        let reason = format!("a server has one check, which is {}", first.line.location);
        all.for_each(|other| other.line.lose(&reason));
        Some(first)
    }

    fn port(&self) -> Option<u16> {
        if matches!(self.kind, "ping" | "script") {
            return None;
        }
        let given = self.line.setting("connect_port").map(|(_, port)| port);
        let written = Some(self.server.written_port).filter(|port| *port != 0);
        given.or(written).or(self.server.port)
    }

    /// A setting of the checker, else of its real server, else of its virtual server.
    fn inherited<T: FromStr>(&self, keywords: &str) -> Option<(&'a Statement, T)> {
        let scopes = [self.line, self.server.line, self.block];
        scopes.into_iter().find_map(|scope| scope.setting(keywords))
    }

    fn draft(&self, needs_port: bool) -> Item<'a> {
        let line = self.line;
        let mut health = Item::map(line).with("check", Item::plain(line, self.kind).essential());
        if let Some(port) = self.port().filter(|_| needs_port) {
            health.set("port", Item::plain(line, port));
        }
        for target in line.named("connect_ip") {
            if target.word(1).parse() == Ok(self.server.address) {
                target.used();
            }
        }
        match line.word(0) {
            "HTTP_GET" | "SSL_GET" => self.add_request(&mut health),
            "DNS_CHECK" => {
                for (keyword, key) in [("name", "name"), ("type", "record")] {
                    if let Some((line, value)) = line.setting::<String>(keyword) {
                        health.set(key, Item::text(line, &value));
                    }
                }
            }
            "MISC_CHECK" => self.add_command(&mut health),
            "UDP_CHECK" => add_datagram(&mut health, line),
            "SMTP_CHECK" => line.change("the check only connects, and does not speak SMTP"),
            _ => {}
        }
        self.add_times(&mut health);
        health
    }

    fn add_times(&self, health: &mut Item<'a>) {
        let (line, interval) = (self.inherited("delay_loop")).unwrap_or((self.line, INTERVAL));
        health.set("interval", Item::plain(line, interval));
        let (given, default) = match self.kind {
            "script" => (self.line.setting::<Timer>("misc_timeout"), interval),
            _ => (self.inherited("connect_timeout"), TIMEOUT),
        };
        if let Some((line, _)) = given.filter(|(_, timeout)| timeout.0 > interval.0) {
            line.change("the timeout is cut to the interval");
        }
        let (line, timeout) = given.unwrap_or((self.line, default));
        let timeout = Timer(timeout.0.min(interval.0));
        health.set("timeout", Item::plain(line, timeout));
        let retry = self.inherited("retry|nb_get_retry");
        let (line, retry) = retry.unwrap_or((self.line, self.default_retry));
        health.set("rise", Item::plain(self.line, 1));
        health.set("fall", Item::plain(line, retry.saturating_add(1)));
    }

    fn add_request(&self, health: &mut Item<'a>) {
        // `host` is always sent as the TLS server name.
        self.line.all("enable_sni");
        let urls = self.line.all("url");
        for further in urls.iter().skip(1) {
            further.lose("a check requests one URL");
        }
        let url = urls.first().copied().unwrap_or(self.line);
        if let Some((line, path)) = url.setting::<String>("path") {
            health.set("path", Item::text(line, &path).essential());
        }
        let host = url.setting::<String>("virtualhost");
        if let Some((line, host)) = host.or_else(|| self.inherited("virtualhost")) {
            health.set("host", Item::text(line, &host));
        }
        let lines = url.all("status_code").into_iter();
        let mut statuses: Vec<_> = lines
            .flat_map(|line| {
                line.arguments()
                    .iter()
                    .map(move |one| Item::text(line, one))
            })
            .collect();
        if statuses.is_empty() {
            statuses.push(Item::text(url, "200-299"));
        }
        health.set("status", Item::list(url, statuses));
        let Some((line, pattern)) = url.setting::<String>("regex") else {
            return;
        };
        if !url.named("regex_no_match").is_empty() {
            return line.lose("`body` cannot be negated");
        }
        let flags: String = url.all("regex_options").into_iter().map(flags).collect();
        health.set("body", Item::text(line, &(flags + &pattern)));
    }

    fn add_command(&self, health: &mut Item<'a>) {
        let Some(line) = self.line.last("misc_path") else {
            return;
        };
        let mut words = shell_words(line.word(1));
        words.extend(line.words.iter().skip(2).cloned());
        let port = self.server.port.map(|port| port.to_string());
        // Placeholders make the commands of all servers equal. The program's path takes none.
        let words = words.iter().enumerate().map(|(index, word)| {
            let word = match index {
                0 => word.clone(),
                _ if Some(word) == port.as_ref() => "{port}".to_owned(),
                _ => with_placeholder(word, self.server.address),
            };
            Item::text(line, &word)
        });
        health.set("command", Item::list(line, words).essential());
        if let Some(user) = scripts::user(self.root, self.line) {
            health.set("user", user);
        }
    }
}

/// PCRE's options as inline flags.
fn flags(line: &Statement) -> String {
    let flag = |option: &String| match option.as_str() {
        "caseless" => "(?i)",
        "dotall" => "(?s)",
        "multiline" => "(?m)",
        "extended" => "(?x)",
        "ungreedy" => "(?U)",
        _ => {
            line.lose_part(&format!("there is no option {option:?}"));
            ""
        }
    };
    line.arguments().iter().map(flag).collect()
}

/// Replaces `address`, unless it is part of a longer one.
fn with_placeholder(word: &str, address: IpAddr) -> String {
    let is_digit = |c: char| c.is_ascii_hexdigit();
    match word.split_once(&address.to_string()) {
        Some((before, after)) if !before.ends_with(is_digit) && !after.starts_with(is_digit) => {
            format!("{before}{{address}}{}", with_placeholder(after, address))
        }
        _ => word.to_owned(),
    }
}

fn add_datagram<'a>(health: &mut Item<'a>, checker: &'a Statement) {
    if let Some(line) = checker.last("payload") {
        let digits = hex_pairs(line).join(" ");
        health.set("send_hex", Item::text(line, &digits).essential());
    }
    let Some(line) = checker.last("require_reply") else {
        return;
    };
    let byte = |pair: &String| match pair.as_bytes() {
        b"xx" => ".".to_owned(),
        &[high, b'x'] => format!(r"[\x{0}0-\x{0}f]", char::from(high)),
        &[b'x', low] => {
            let bytes = (0..16).map(|high| format!(r"\x{high:x}{}", char::from(low)));
            format!("[{}]", bytes.collect::<String>())
        }
        _ => format!(r"\x{pair}"),
    };
    let bytes: String = hex_pairs(line).iter().map(byte).collect();
    health.set("body", Item::text(line, &format!("(?s-u)^{bytes}")));
}

/// The bytes of keepalived's HEX_STR. A word's last digit, if it is alone, is a byte of its own.
fn hex_pairs(line: &Statement) -> Vec<String> {
    let mut pairs = Vec::new();
    for word in line
        .arguments()
        .iter()
        .flat_map(|one| one.split_whitespace())
    {
        let digits: Vec<_> = word.to_lowercase().chars().collect();
        let pair = |pair: &[char]| format!("{:0>2}", String::from_iter(pair));
        pairs.extend(digits.chunks(2).map(pair));
    }
    pairs
}
