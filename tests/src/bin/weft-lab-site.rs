//! A web site on port 80 that fails on request. Its mode is `$MODE`, or else the content of the file
//! that `$MODE_FILE` names. `/old` fails in every mode, and `/poll` answers after 25 seconds.

#![forbid(unsafe_code)]

use std::{
    env, fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    process::exit,
    thread::{sleep, spawn},
    time::{Duration, Instant},
};

const HALF: &[u8] = b"HTTP/1.0 200 X\r\nContent-Length: 8\r\n\r\nhalf";

fn mode() -> String {
    let of_file = || fs::read_to_string(env::var("MODE_FILE").ok()?).ok();
    env::var("MODE").ok().or_else(of_file).unwrap_or_default()
}

fn main() -> io::Result<()> {
    let began = Instant::now();
    let listener = TcpListener::bind("0.0.0.0:80")?;
    spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            if mode() == "deaf" {
                return;
            }
            spawn(move || answer(stream, number, began));
        }
    });
    loop {
        let is_old = began.elapsed() > Duration::from_secs(15);
        match mode().as_str() {
            "crash" => exit(3),
            "quit" => exit(0),
            "crash-later" if is_old => exit(3),
            "leak" if is_old => drop(std::hint::black_box(vec![1_u8; 200 << 20])),
            _ => sleep(Duration::from_millis(200)),
        }
    }
}

fn answer(mut stream: TcpStream, number: usize, began: Instant) -> io::Result<()> {
    let head =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head = String::from_iter(head);
    let path = head.split(' ').nth(1).unwrap_or_default();
    let status = match (mode().as_str(), path) {
        ("unhealthy", _) => 503,
        (_, "/health") => 200,
        (_, path) if path.starts_with("/old") => 500,
        ("500", _) | ("cart-500", "/cart") => 500,
        ("third", _) if number.is_multiple_of(3) => 503,
        ("cold", _) if began.elapsed() < Duration::from_secs(6) => 503,
        ("hang", _) | ("cart-hang", "/cart") => {
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        ("reset", _) => return Ok(()),
        ("cut", _) => return stream.write_all(HALF),
        ("stall", _) => {
            stream.write_all(HALF)?;
            return io::copy(&mut stream, &mut io::sink()).map(drop);
        }
        ("slow", _) | (_, "/poll") => {
            sleep(Duration::from_secs(25));
            200
        }
        (_, "/" | "/cart") => 200,
        _ => 404,
    };
    stream.write_all(format!("HTTP/1.0 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes())
}
