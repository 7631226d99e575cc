//! What the tests' containers run: one static program, told what to do by its arguments.
//! Compiled by the tests with rustc alone.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::time::Duration;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let mut steps = args.as_slice();
    // Steps run one after the other: `print TEXT exit 3`.
    while let Some((step, rest)) = steps.split_first() {
        let argument = rest.first().copied().unwrap_or_default();
        let takes_argument = !matches!(*step, "sleep" | "namespaces" | "mounts" | "input");
        match *step {
            "print" => println!("{argument}"),
            "error" => eprintln!("{argument}"),
            "exit" => std::process::exit(argument.parse().unwrap()),
            "cat" => print!("{}", std::fs::read_to_string(argument).unwrap_or_default()),
            "env" => println!("{argument}={}", std::env::var(argument).unwrap_or_default()),
            "touch" => std::fs::write(argument, "").unwrap(),
            "write" => {
                let (path, text) = argument.split_once(':').unwrap();
                std::fs::write(path, text).unwrap();
            }
            "fill" => std::fs::write(argument, vec![1; 2 << 20]).unwrap(),
            "hoard" => hoard(argument),
            "open" => match std::fs::File::open(argument) {
                Ok(_) => println!("opened"),
                Err(error) => println!("{:?}", error.kind()),
            },
            "socket" => println!("{}", socket(argument.parse().unwrap())),
            "input" => {
                let _ = std::io::stdin().read_to_end(&mut Vec::new());
                println!("input ended");
            }
            "last-words" => std::fs::write("/dev/termination-log", argument).unwrap(),
            "exists" => std::process::exit(if std::path::Path::new(argument).exists() {
                0
            } else {
                1
            }),
            "allocate" => {
                let mut blocks = Vec::new();
                for _ in 0..argument.parse::<usize>().unwrap() {
                    let mut block = vec![0u8; 1 << 20];
                    block.iter_mut().step_by(4096).for_each(|byte| *byte = 1);
                    blocks.push(block);
                }
                println!("allocated {}", blocks.len());
            }
            "sleep" => loop {
                std::thread::sleep(Duration::from_secs(3600));
            },
            "namespaces" => {
                println!(
                    "cgroup {}",
                    std::fs::read_to_string("/proc/self/cgroup").unwrap()
                );
                println!("pid {}", std::process::id());
            }
            "mounts" => print!("{}", std::fs::read_to_string("/proc/self/mounts").unwrap()),
            "serve" => serve(argument.parse().unwrap()),
            other => panic!("unknown step {other}"),
        }
        steps = if takes_argument { &rest[1..] } else { rest };
    }
}

/// Writes up to 256 MiB to a deleted file, which it keeps open, and prints the outcome.
fn hoard(path: &str) {
    let mut file = std::fs::File::create(path).unwrap();
    std::fs::remove_file(path).unwrap();
    let block = vec![1; 1 << 20];
    let written = (0..256).try_for_each(|_| file.write_all(&block));
    println!("{:?}", written.map_err(|error| error.kind()));
    std::mem::forget(file);
}

/// Makes a datagram socket, and passes all 64 bits of its family to the kernel.
fn socket(family: u64) -> String {
    unsafe extern "C" {
        fn syscall(number: i64, ...) -> i64;
    }
    let number = if cfg!(target_arch = "x86_64") {
        41
    } else {
        198
    };
    // SAFETY: socket(2) takes no pointer.
    match unsafe { syscall(number, family, 2_u64, 0_u64) } {
        -1 => format!("{:?}", std::io::Error::last_os_error().kind()),
        _ => "opened".to_owned(),
    }
}

/// Answers 200, or 503 as long as /tmp/unready exists.
fn serve(port: u16) {
    let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
    println!("serving");
    for stream in listener.incoming() {
        let mut stream = stream.unwrap();
        let _ = stream.read(&mut [0; 1024]);
        let unready = std::path::Path::new("/tmp/unready").exists();
        let status = if unready {
            "503 Service Unavailable"
        } else {
            "200 OK"
        };
        let _ = write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
    }
}
