//! Each kind of credential against renewal, and against the rotation of the root.

use weft_tests::{Lab, Output, TIMEOUT, eventually, weft_binary};

const HOLDERS: [&str; 3] = ["program", "person", "client"];

/// Runs a script in the home directory of a holder, with its key if it has one.
fn run_as(lab: &Lab, holder: &str, script: &str) -> Output {
    let home = lab.dir().join(holder);
    lab.outside(&format!(
        r#"export HOME={}; mkdir -p $HOME; cd; weft() {{ {} "$@"; }}
        [ ! -e key ] || export WEFT_KEY=$(cat key); {script}"#,
        home.display(),
        weft_binary().display()
    ))
}

/// Gives a holder a new credential. `verb` adds or renews a user.
fn issue(lab: &Lab, holder: &str, verb: &str) {
    let admin = format!("WEFT_KEY= weft -H {}", lab.host(1).uri());
    let script = match holder {
        "program" => format!("{admin} user {verb} program >key"),
        "person" => format!(r#"eval "$({admin} user {verb} person)""#),
        _ => format!(
            "{admin} cluster client-cert c && weft context create c --endpoint tcp://10.99.0.1:2377,ca=ca.crt,cert=c.crt,key=c.key && weft context use c"
        ),
    };
    run_as(lab, holder, &format!("rm -rf .config c.* ca.crt; {script}")).ok();
}

fn has_access(lab: &Lab, holder: &str) -> bool {
    run_as(lab, holder, "weft service ls").code == 0
}

fn lab_with_holders(name: &str) -> Lab {
    let lab = Lab::cluster(name, 1, 0);
    issue(&lab, "program", "add --admin --key");
    issue(&lab, "person", "add --read shop");
    issue(&lab, "client", "");
    assert_eq!(HOLDERS.map(|holder| has_access(&lab, holder)), [true; 3]);
    lab
}

#[test]
fn a_rotation_ends_every_credential_and_a_renewal_ends_the_former_one() {
    let lab = lab_with_holders("rotated-users");
    let invitation = lab.host(1).cli("user add late --admin").ok();
    let said = lab.host(1).cli("cluster ca --rotate").stderr;
    assert_eq!(HOLDERS.map(|holder| has_access(&lab, holder)), [false; 3]);
    run_as(&lab, "late", &invitation).refused(1, &["weft user renew late"]);
    for named in ["key of program", "login of person", "invitation of late"] {
        assert!(said.contains(named), "{said}");
    }
    let valid = lab.host(1).cli("cluster credentials -q --filter validity=valid");
    assert_eq!(valid.ok(), "manager\nworker");

    for holder in ["program", "person"] {
        issue(&lab, holder, "renew");
        run_as(&lab, holder, &format!("weft user inspect {holder}")).prints(&[r#""valid""#]);
        lab.host(1).cli(&format!("user renew {holder}")).ok();
        assert!(!has_access(&lab, holder), "{holder}");
    }
}

#[test]
#[ignore = "soak: a further case"]
fn a_planned_rotation_waits_for_every_holder() {
    let lab = lab_with_holders("kept-users");
    let admin = |line: &str| lab.host(1).cli(line);
    let root = admin("cluster ca").ok();
    admin("cluster ca --rotate --keep-clients --detach").ok();
    issue(&lab, "client", "");
    eventually("the person's command renews the login", TIMEOUT, || {
        run_as(&lab, "person", "weft user ls --format {{.Validity}}").is("valid")
    });
    // The command was interrupted, and is typed again.
    admin("cluster ca --rotate --keep-clients --detach").ok();
    assert_eq!(HOLDERS.map(|holder| has_access(&lab, holder)), [true; 3]);
    assert_eq!(admin("cluster ca").ok(), root);

    // An old key now gets a certificate of the next root, which must end with that key.
    run_as(&lab, "thief", "weft context join old $(cat ../program/key); weft service ls").ok();
    issue(&lab, "program", "renew");
    eventually("the rotation ends", TIMEOUT, || {
        admin("cluster credentials -q --filter validity=ending").is("")
    });
    assert_eq!(HOLDERS.map(|holder| has_access(&lab, holder)), [true; 3]);
    assert!(!has_access(&lab, "thief"));
}

#[test]
#[ignore = "soak: a further case"]
fn a_rotation_that_replaces_another_names_the_keys_of_that() {
    let lab = lab_with_holders("replaced-rotation");
    let admin = |line: &str| lab.host(1).cli(line);
    admin("cluster ca --rotate --keep-clients --detach").ok();
    issue(&lab, "program", "renew");
    admin("cluster ca --rotate").warns(&["the key of program ends"]);
    assert!(!has_access(&lab, "program"));
}
