//! Reads ipvsadm's rules as the statements that keepalived has for the same settings.

use std::{collections::HashMap, path::Path, rc::Rc};

use super::{
    frontends::split_port,
    statement::{Location, Statement},
};

/// Options with one value: their names, and keepalived's keyword.
const SETTINGS: [(&str, &str, &str); 6] = [
    ("-s", "--scheduler", "lb_algo"),
    ("-M", "--netmask", "persistence_granularity"),
    ("--pe", "--pe", "persistence_engine"),
    ("-w", "--weight", "weight"),
    ("-x", "--u-threshold", "uthreshold"),
    ("-y", "--l-threshold", "lthreshold"),
];

/// The options of one line.
#[derive(Default)]
struct Rule {
    /// The protocol or `fwmark`, and the words that follow `virtual_server`.
    service: Vec<String>,
    server: Vec<String>,
    /// The words of `lb_kind`.
    method: Vec<String>,
    settings: Vec<Statement>,
}

/// Whether `text` has rules, as `ipvsadm-save` prints them or as a script gives them.
pub(super) fn is_its_format(text: &str) -> bool {
    let is_rule = |line| matches!(words(line)[..], ["-A" | "--add-service", ..]);
    text.lines().any(is_rule)
}

pub(super) fn parse(path: &Path, text: &str) -> Statement {
    let file: Rc<str> = path.display().to_string().into();
    let mut root = Statement::default();
    let mut services: HashMap<Vec<String>, usize> = HashMap::new();
    for (order, line) in text.lines().enumerate() {
        let location = Location {
            order,
            file: Rc::clone(&file),
            line: order + 1,
        };
        let words = words(line);
        let Some((&command, options)) = words.split_first() else {
            continue;
        };
        let mut rule = Rule::parse(&location, options);
        match (command, options) {
            ("-A" | "--add-service", _) if !rule.service.is_empty() => {
                services.insert(rule.service.clone(), root.children.len());
                root.children.push(rule.into_service(&location, command));
            }
            ("-a" | "--add-server", _) => {
                let mut server = statement(&location, command, &["real_server"]);
                server.words.append(&mut rule.server);
                let Some(index) = services.get(&rule.service) else {
                    server.lose("no earlier line adds its service");
                    root.children.push(server);
                    continue;
                };
                let mut method = statement(&location, command, &["lb_kind"]);
                method.words.append(&mut rule.method);
                server.children = rule.settings;
                server.children.push(method);
                root.children[*index].children.push(server);
            }
            ("--set", &[tcp, fin, udp]) => {
                let mut globals = statement(&location, command, &["global_defs"]);
                let words = ["lvs_timeouts", "tcp", tcp, "tcpfin", fin, "udp", udp];
                globals.children.push(statement(&location, command, &words));
                root.children.push(globals);
            }
            _ => root
                .children
                .push(statement(&location, command, &[command])),
        }
    }
    root
}

impl Rule {
    fn parse(location: &Location, options: &[&str]) -> Self {
        let mut rule = Self {
            method: vec!["DR".to_owned()],
            ..Self::default()
        };
        let mut options = options.iter().copied().peekable();
        while let Some(option) = options.next() {
            let value = options.next_if(|next| !next.starts_with('-'));
            let given = value.unwrap_or_default();
            let mut set = |words: &[&str]| rule.settings.push(statement(location, option, words));
            let (address, port) = split_port(given);
            let endpoint = |first: &str| Vec::from([first, address, port].map(str::to_owned));
            match option {
                "-t" | "--tcp-service" => rule.service = endpoint("TCP"),
                "-u" | "--udp-service" => rule.service = endpoint("UDP"),
                "--sctp-service" => rule.service = endpoint("SCTP"),
                "-f" | "--fwmark-service" => rule.service = endpoint("fwmark"),
                // The family follows from `--fwmark`, but it tells two services with one mark apart.
                "-6" | "--ipv6" => rule.service.push("inet6".to_owned()),
                "-r" | "--real-server" => rule.server = vec![address.to_owned(), port.to_owned()],
                "-g" | "--gatewaying" => rule.method[0] = "DR".to_owned(),
                "-i" | "--ipip" => rule.method[0] = "TUN".to_owned(),
                "-m" | "--masquerading" => rule.method[0] = "NAT".to_owned(),
                "-p" | "--persistent" => set(&["persistence_timeout", value.unwrap_or("300")]),
                "-o" | "--ops" => set(&["ops"]),
                "-b" | "--sched-flags" => given.split(',').for_each(|flag| set(&[flag])),
                _ if option.starts_with("--tun-") => {
                    let words = option.strip_prefix("--tun-").into_iter().chain(value);
                    rule.method.extend(words.map(str::to_owned));
                }
                _ => {
                    let known = SETTINGS.iter().find(|one| [one.0, one.1].contains(&option));
                    set(&[known.map_or(option, |one| one.2), given]);
                }
            }
        }
        rule
    }

    fn into_service(self, location: &Location, label: &str) -> Statement {
        let mut service = statement(location, label, &["virtual_server"]);
        service.children = self.settings;
        let words: Vec<_> = self.service.iter().map(String::as_str).collect();
        let (words, implied) = match words[..] {
            ["fwmark", mark, .., "inet6"] => (["fwmark", mark], ["ip_family", "inet6"]),
            ["fwmark", mark, ..] => (["fwmark", mark], ["ip_family", "inet"]),
            [protocol, address, port, ..] => ([address, port], ["protocol", protocol]),
            _ => return service,
        };
        service.words.extend(words.map(str::to_owned));
        service.children.push(statement(location, label, &implied));
        service
    }
}

fn statement(location: &Location, label: &str, words: &[&str]) -> Statement {
    let words = words.iter().map(|word| (*word).to_owned());
    let mut statement = Statement::new(location.clone(), words.collect());
    label.clone_into(&mut statement.label);
    statement
}

/// The words of a line, without its comment and the program's name.
fn words(line: &str) -> Vec<&str> {
    let words = line
        .split('#')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    words
        .skip_while(|word| *word == "sudo" || word.ends_with("ipvsadm"))
        .collect()
}
