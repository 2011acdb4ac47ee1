//! Test program that stands for a database: `ledger VOLUME` appends records to `/d/VOLUME`, by itself
//! and for each request to port 80. A record is a line with the ID of the process that wrote it.
//!
//! A ledger reports to `/witness/journal`, which is on no host's disk. After each sync it adds
//! `VOLUME NODE has WRITER=COUNT...`, and `VOLUME NODE clash` if another ledger has the file open.
#![forbid(unsafe_code)]

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use nix::sys::signal::{SigSet, Signal};

const INTERVAL: Duration = Duration::from_millis(300);

fn main() -> io::Result<()> {
    if env::var_os("BROKEN").is_some() {
        return Err(io::Error::other("this release is broken"));
    }
    let volume = env::args().nth(1).ok_or(io::Error::other("usage: ledger VOLUME"))?;
    // The host name is that of the node: `weft compose` expands no templates in variables.
    let node = fs::read_to_string("/proc/sys/kernel/hostname")?.trim_end().to_owned();
    let mut journal = File::options().append(true).open("/witness/journal")?;
    let mut report = |text: &str| journal.write_all(format!("{volume} {node} {text}\n").as_bytes());

    let signals = SigSet::from(Signal::SIGTERM);
    signals.thread_block()?;
    let stop = thread::spawn(move || signals.wait());
    let requests = listen()?;

    let path = format!("/d/{volume}");
    let mut file = File::options().create(true).append(true).open(&path)?;
    if file.try_lock().is_err() {
        report("clash")?;
    }
    File::open("/d")?.sync_all()?;
    // Records of eight bytes never cross a block, so neither a full disk nor a power cut tears one.
    let record = format!("{}\n", &fs::read_to_string("/proc/sys/kernel/random/uuid")?[..7]);
    // In a slow stop, the ledger takes no requests but goes on writing until it is killed.
    while !stop.is_finished() || fs::exists("/witness/slow")? {
        let request = requests.recv_timeout(INTERVAL);
        file.write_all(record.as_bytes())?;
        file.sync_data()?;
        report(&format!("has{}", counts(&fs::read_to_string(&path)?)))?;
        if let Some(mut client) = request.ok().filter(|_| !stop.is_finished()) {
            // The client may have given up.
            let _ = client.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        }
    }
    Ok(())
}

/// Returns the connections whose request has arrived.
fn listen() -> io::Result<mpsc::Receiver<TcpStream>> {
    let (listener, (sender, requests)) = (TcpListener::bind("0.0.0.0:80")?, mpsc::channel());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || client.read(&mut [0; 512]).map(|_| sender.send(client)));
        }
    });
    Ok(requests)
}

fn counts(records: &str) -> String {
    let mut counts = BTreeMap::<_, u32>::new();
    records.lines().for_each(|writer| *counts.entry(writer).or_default() += 1);
    counts.iter().map(|(writer, count)| format!(" {writer}={count}")).collect()
}
