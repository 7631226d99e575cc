//! Lists of sources that change while traffic flows.

use std::fs;
use std::net::Ipv6Addr;

use nix::sys::signal::Signal;

use crate::client::Load;
use crate::site::{Family, skip};
use crate::{serve, site, web};

#[test]
fn long_list_changes_under_load_and_outlives_the_agent() {
    if skip() {
        return;
    }
    let mut site = site();
    let _serving = serve(&site);
    site.write(&web([1, 1], ""));
    site.start();
    site.wait_for_response();

    let folder = tempfile::tempdir().unwrap();
    let (list, beside) = (folder.path().join("spam"), folder.path().join("spam.new"));
    let write = |count: u128, last: &str| {
        let line = |number: u128| {
            format!(
                "{}/64\n",
                Ipv6Addr::from_bits(0x2001_0db8_8000_u128 << 80 | number << 65)
            )
        };
        fs::write(&beside, (0..count).map(line).collect::<String>() + last).unwrap();
        fs::rename(&beside, &list).unwrap();
    };
    let in_force = "the file is in force";
    let replace = |count, last| {
        let before = site.log().matches(in_force).count();
        write(count, last);
        site.wait_for_log(in_force, before);
    };
    write(100_000, "");
    let load = Load::start(&site, vec![(Family::V4.vip(), 80).into()], Vec::new());
    let lists = format!("prefix_lists: [{{name: spam, file: {}}}]\n", list.display());
    site.reload(&(web([1, 1], "  floods: {block: [spam]}\n") + &lists));
    replace(50_000, "");
    replace(1, "");
    assert!(load.finish(&site) > 0);
    assert_eq!(site.drops("SourceBlocked"), 0);

    replace(100_000, "198.18.0.0/15");
    site.stop(Signal::SIGKILL);
    assert!(site.connect().is_err());
    site.start_and_wait();
    assert!(site.drops("SourceBlocked") > 0);
    site.reload(&web([1, 1], ""));
    site.wait_for_response();
}
