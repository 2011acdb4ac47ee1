//! A cluster with a webhook, sites that fail on request, and their visitors.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::TcpStream,
    sync::{
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use weft_tests::{Host, Lab, Output, TIMEOUT, Webhook, enter, eventually, inside};

pub const HEALTH_CHECK: &str =
    "--health-cmd wget${IFS}-qO-${IFS}127.0.0.1/health --health-interval 2s";
const PATIENCE: Duration = Duration::from_secs(3);

pub struct Stage {
    pub webhook: Webhook,
    pub lab: Lab,
}

pub struct Site<'a> {
    pub stage: &'a Stage,
    pub name: &'a str,
}

#[derive(Default)]
pub struct Visits {
    successes: AtomicUsize,
    failures: AtomicUsize,
}

impl Stage {
    /// Each host has a disk of its own.
    pub fn new(managers: usize, workers: usize) -> Self {
        let lab = Lab::new("incidents", managers + workers);
        lab.add_program(env!("CARGO_BIN_EXE_weft-lab-site"), "site");
        fs::create_dir(lab.dir().join("modes")).expect("the directory is writable");
        for host in lab.hosts() {
            host.add_disk();
            host.use_real_timers();
            host.start();
        }
        lab.found(managers, workers);
        let stage = Self { webhook: Webhook::new(lab.outside_pid()), lab };
        stage.weft(&format!("alert add ops http://{}/", Webhook::ADDRESS)).ok();
        stage
    }

    pub fn weft(&self, line: &str) -> Output {
        let line = line
            .replace("$image", &self.lab.image())
            .replace("$dir", &self.lab.dir().to_string_lossy());
        self.lab.host(1).weft(&Vec::from_iter(line.split_whitespace()))
    }

    /// Creates a service with the route `NAME.test`, and waits until it answers.
    pub fn site<'a>(&'a self, name: &'a str, flags: &str) -> Site<'a> {
        let site = Site { stage: self, name };
        site.weft(&format!("service create -d --name @ --replicas 0 --init --restart-delay 1s -e MODE_FILE=/modes/@ --mount type=bind,src=$dir/modes,dst=/modes {flags} $image site")).ok();
        site.weft("route create -d --no-tls @.test @:80").ok();
        site.weft("service scale @=1").ok();
        site.await_answer();
        site
    }

    pub fn shows(&self, line: &str, text: &str) {
        eventually(text, TIMEOUT, || self.weft(line).has(text));
    }
}

impl Site<'_> {
    /// `@` stands for the name of the site.
    pub fn weft(&self, line: &str) -> Output {
        self.stage.weft(&line.replace('@', self.name))
    }

    /// Runs commands that must succeed.
    pub fn run(&self, lines: &str) {
        for line in lines.split("; ") {
            self.weft(line).ok();
        }
    }

    pub fn host(&self, n: usize) -> &Host {
        self.stage.lab.host(n)
    }

    pub fn set_mode(&self, mode: &str) {
        fs::write(self.stage.lab.dir().join("modes").join(self.name), mode)
            .expect("the directory is writable");
    }

    pub fn await_answer(&self) {
        eventually("the site answers", TIMEOUT, || {
            let status = self.get("/cart", PATIENCE);
            (status == Some(200)).then_some(()).ok_or(format!("{status:?}"))
        });
    }

    /// Returns the status of the answer.
    pub fn get(&self, path: &str, patience: Duration) -> Option<u16> {
        inside(self.stage.lab.outside_pid(), || get(self.name, path, patience).ok())
    }

    /// Runs `work` while a visitor asks for a page `rate` times a second.
    pub fn visited<T>(&self, path: &str, rate: u32, work: impl FnOnce(&Visits) -> T) -> T {
        let visits = &Visits::default();
        let interval = Duration::from_secs(1).checked_div(rate).unwrap_or(Duration::MAX);
        thread::scope(|scope| {
            // Ends the visits also if `work` panics.
            let (_working, done) = mpsc::channel::<()>();
            scope.spawn(move || {
                enter(self.stage.lab.outside_pid());
                while done.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    scope.spawn(move || match get(self.name, path, PATIENCE) {
                        Ok(200) => visits.successes.fetch_add(1, Relaxed),
                        _ => visits.failures.fetch_add(1, Relaxed),
                    });
                }
            });
            work(visits)
        })
    }
}

impl Visits {
    pub fn await_success(&self) {
        eventually("visits succeed", TIMEOUT, || {
            (self.successes.load(Relaxed) >= 3).then_some(()).ok_or("too few".to_owned())
        });
    }

    pub fn failures(&self) -> usize {
        self.failures.load(Relaxed)
    }
}

fn get(site: &str, path: &str, patience: Duration) -> io::Result<u16> {
    let mut stream = TcpStream::connect_timeout(&([10, 99, 0, 1], 80).into(), patience)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(
        format!("GET {path} HTTP/1.1\r\nHost: {site}.test\r\nConnection: close\r\n\r\n").as_bytes(),
    )?;
    let mut start = [0; 12];
    stream.read_exact(&mut start)?;
    if io::read_to_string(stream)?.ends_with("half") {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    String::from_utf8_lossy(&start[9..]).parse().map_err(io::Error::other)
}

/// Mounts a FUSE file system whose server never answers on the directory `share` of the lab.
pub fn hang_share(stage: &Stage, host: &Host) {
    host.sh(&format!(
        "cd {}; mkdir -p share; exec 3<>/dev/fuse
         mount -ic -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 share $PWD/share
         sleep 1000 >/dev/null 2>&1 &",
        stage.lab.dir().display()
    ))
    .ok();
}
