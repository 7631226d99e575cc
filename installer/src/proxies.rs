//! Passes the caller's HTTP proxies on to the units, which do not get a shell's variables.

use std::{env, fs, io::Write as _, path::Path};

use anyhow::{Context, Result};
use fairlead_files::{AtomicFile, Survives};
use ipnetwork::IpNetwork;

use crate::commas;

/// The `EnvironmentFile` of the units that connect to the Internet. Unlike `Environment`, systemd does not show it to all users.
const FILE: &str = "/etc/fairlead/proxy.env";

/// Writes the file if the caller has a proxy. A file that exists is its owner's.
pub(crate) fn keep(ranges: &[IpNetwork]) -> Result<()> {
    let Some(text) = text(|name| env::var(name).ok(), ranges) else {
        return Ok(());
    };
    let file = Path::new(FILE);
    if file.exists() {
        eprintln!("Fairlead will reach the Internet through the proxy that {FILE} names already");
        return Ok(());
    }
    eprintln!("Writing your proxy into {FILE}, for Fairlead's own connections to the Internet");
    let written = fs::create_dir_all(file.with_file_name("")).and_then(|()| {
        let file = AtomicFile::new(file, Survives::PowerLoss).private();
        file.write_with(|file| file.write_all(text.as_bytes()))
    });
    written.with_context(|| format!("cannot write {FILE}"))
}

/// The names are in lower case, because apt reads no others. A proxy cannot reach the cluster's `ranges`.
fn text(variable: impl Fn(&str) -> Option<String>, ranges: &[IpNetwork]) -> Option<String> {
    let read = |name: &str| {
        let values = [variable(name), variable(&name.to_ascii_uppercase())];
        values.into_iter().flatten().find(|it| !it.is_empty())
    };
    let line = |name: &str, value: String| {
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
        format!("{name}=\"{escaped}\"\n")
    };
    let names = ["http_proxy", "https_proxy"].into_iter();
    let proxies = String::from_iter(names.filter_map(|name| Some(line(name, read(name)?))));
    let ranges = ranges.iter().map(ToString::to_string);
    let exceptions = commas(read("no_proxy").into_iter().chain(ranges));
    (!proxies.is_empty()).then(|| proxies + &line("no_proxy", exceptions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_the_proxies_and_spares_the_cluster() {
        for (variables, expected) in [
            ("no_proxy=a http_proxy=", ""),
            (
                "HTTPS_PROXY=p:1",
                r#"https_proxy="p:1" no_proxy="10.96.0.0/16" "#,
            ),
            (
                r#"HTTP_PROXY=p http_proxy=u:$"\@q NO_PROXY=a,b"#,
                r#"http_proxy="u:$\"\\@q" no_proxy="a,b,10.96.0.0/16" "#,
            ),
        ] {
            let variable = |name: &str| {
                let mut all = variables.split(' ').filter_map(|it| it.split_once('='));
                all.find(|it| it.0 == name).map(|it| it.1.to_owned())
            };
            let text = text(variable, &["10.96.0.0/16".parse().unwrap()]);
            assert_eq!(text.unwrap_or_default().replace('\n', " "), expected);
        }
    }
}
