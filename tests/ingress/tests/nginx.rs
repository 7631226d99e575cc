//! Runs Debian's nginx with the files of `nginx/`, and with a `server` block for each case.

use std::fs;

use tokio::process::Command;

use crate::{
    objects::USERS,
    server::{self, HTTP, HTTPS, Server},
    world::World,
};

pub(crate) fn start(world: &World) -> Server {
    let (folder, address) = (tempfile::tempdir().unwrap(), server::address(1));
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/nginx")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
    }
    std::os::unix::fs::symlink(crate::tool("nginx-modules"), folder.path().join("modules"))
        .unwrap();
    for (name, leaf) in [("server.pem", &world.server), ("client.pem", &world.client)] {
        write(name, &format!("{}\n{}", leaf.certificate_pem, leaf.key_pem));
    }
    write("authority.pem", world.authority.certificate_pem());
    write("users", USERS);
    let listen = format!("listen {address}:{HTTP}; listen {address}:{HTTPS} ssl http2;");
    write("listen.conf", &listen);
    let mut blocks = Vec::new();
    for (service, addresses) in &world.pods.addresses {
        let servers = addresses
            .iter()
            .map(|one| format!("server {one} max_fails=0;"));
        let servers = Vec::from_iter(servers).concat();
        if !servers.is_empty() {
            blocks.push(format!("upstream {service} {{ {servers} }}"));
        }
    }
    for case in &world.cases {
        let (beside, host, own) = (&case.nginx_http, case.host(), &case.nginx);
        blocks.push(format!(
            "{beside}\nserver {{ server_name {host}; include server.conf;\n{own} }}"
        ));
    }
    write("cases.conf", &blocks.join("\n"));
    let mut command = Command::new(crate::tool("nginx"));
    command
        .arg("-p")
        .arg(folder.path())
        .args(["-c", "nginx.conf"]);
    Server::start(&mut command, folder, address)
}
