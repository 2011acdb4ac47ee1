//! Each transfer of files against each command that overtakes it. A transfer may fail, but one that
//! succeeds has all its files, where the service sees them.

use weft_tests::Lab;

use crate::secrets::shell;

/// No buffer on the way holds that much, so a transfer that is held in the middle has begun.
const BYTES: &str = "20000000";

/// The first one is the control, which no transfer may fail.
const OVERTAKERS: [&str; 8] = [
    "true",
    "weft volume move $volume n2",
    "weft node drain n1",
    "weft service update -q --force --replicas 1 $app",
    "weft service scale -q $app=0",
    "weft service rm $app",
    "weft service rm $app; until weft volume rm $volume; do sleep 0.2; done",
    "weft service scale -q $app=0; weft volume restore $volume older; weft service scale -q $app=1",
];

/// Starts the service on n1, and saves its volume without and with the files.
const SETUP: &str = r#"
    weft node update --availability active n1
    weft node update --availability pause n2
    create
    weft exec $app.1 touch /d/mark
    weft volume backup $volume -o older --allow-empty
    weft exec $app.1 sh -c 'for n in $(seq 20); do
        mkdir -p /d/$n /own/$n
        head -c 1000000 /dev/urandom | tee /own/$n/mine >/d/$n/file
    done'
    weft node update --availability active n2"#;

struct Cell<'a> {
    lab: &'a Lab,
    number: usize,
    overtaker: &'a str,
}

impl Cell<'_> {
    /// Runs a script, and returns what it writes to the file `result`. Its function `overtake` gives the
    /// overtaker only ten seconds, because that may wait for the transfer.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        let Self { lab, number, overtaker } = self;
        let functions = format!(
            "app=app{number}; volume=data{number}
             create() {{
                 weft service create -q --name $app --stop-signal KILL --update-monitor 100ms \
                     --mount src=$volume,dst=/d $IMAGE sleep 1000
             }}
             overtake() {{
                 rm -f overtaken
                 ( ( {overtaker} ) || true; touch overtaken ) </dev/null >overtaker.log 2>&1 &
                 for n in $(seq 100); do test -e overtaken || sleep 0.1; done
             }}
             overtaken() {{ until test -e overtaken; do sleep 0.1; done; }}"
        );
        shell(lab, 1, &format!("{functions}\n: >result; {{ {script}\n}} >&2; cat result")).ok()
    }

    /// Takes the number of bytes that a transfer has delivered, or `failed`.
    #[track_caller]
    fn judge(&self, delivered: &str) {
        println!("against `{}`: {delivered}", self.overtaker);
        let may_fail = self.number > 0;
        assert!(
            delivered == BYTES || delivered == "failed" && may_fail,
            "against `{}`, the transfer has delivered: {delivered}",
            self.overtaker
        );
    }
}

fn play(name: &str, transfer: impl Fn(&Cell<'_>) -> String) {
    let lab = Lab::cluster(name, 1, 1);
    for (number, overtaker) in OVERTAKERS.into_iter().enumerate() {
        let cell = Cell { lab: &lab, number, overtaker };
        cell.sh(SETUP);
        cell.judge(&transfer(&cell));
        cell.sh("weft service rm $app || true");
    }
}

/// Plays a command that writes an archive, in which the files have this name.
fn play_outgoing(name: &str, command: &str, file: &str) {
    play(name, |cell| {
        cell.sh(&format!(
            "rm -f succeeded
             {{ if weft {command}; then touch succeeded; fi; }} |
                 {{ dd bs=100000 count=1 iflag=fullblock status=none; overtake; cat; }} >archive
             overtaken
             if test -e succeeded; then tar -xOf archive --wildcards '*/{file}' | wc -c
             else echo failed; fi >result"
        ))
    });
}

/// Plays a command that reads the file `archive`, which `prepare` writes.
fn play_incoming(name: &str, prepare: &str, command: &str) {
    play(name, |cell| {
        cell.sh(&format!(
            "{prepare}
             if {{ head -c 19000000 archive; overtake; tail -c +19000001 archive; }} | weft {command}; then
                 overtaken
                 weft service scale -q $app=1 || create
                 weft exec $app.1 sh -c 'cat /d/*/file | wc -c' >result
             else
                 overtaken
                 echo failed >result
             fi"
        ))
    });
}

#[test]
#[ignore = "soak: takes minutes"]
fn copy_out_of_a_volume() {
    play_outgoing("cp-out", "cp $app.1:/d -", "file");
}

#[test]
#[ignore = "soak: takes minutes"]
fn copy_out_of_a_container() {
    play_outgoing("cp-own", "cp $app.1:/own -", "mine");
}

#[test]
#[ignore = "soak: takes minutes"]
fn export() {
    play_outgoing("export", "export $app.1", "mine");
}

#[test]
#[ignore = "soak: takes minutes"]
fn backup() {
    play_outgoing("backup", "volume backup --no-compress $volume", "file");
}

#[test]
#[ignore = "soak: takes minutes"]
fn live_backup() {
    play_outgoing("backup-live", "volume backup --live --no-compress $volume", "file");
}

#[test]
#[ignore = "soak: takes minutes"]
fn copy_into_a_volume() {
    let prepare = "weft cp $app.1:/d - >archive; weft exec $app.1 sh -c 'rm /d/*/file'";
    play_incoming("cp-in", prepare, "cp - $app.1:/");
}

#[test]
#[ignore = "soak: takes minutes"]
fn restore() {
    let prepare = "weft volume backup $volume -o archive --allow-empty
        weft exec $app.1 sh -c 'rm /d/*/file'
        weft service scale -q $app=0";
    play_incoming("restore", prepare, "volume restore $volume -");
}
