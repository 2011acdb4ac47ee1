//! Tests of the conversion of Docker's requests.

use serde_json::{Value, json};
use weft_proto::v1;

use super::create::Create;

fn read(body: Value) -> Result<(v1::RunSpec, Vec<String>), String> {
    crate::read::request(body, Create::into_proto)
}

#[test]
fn unknown_fields_are_refused_by_value() {
    let zero = json!({"HostConfig": {"BlkioWeight": 0, "MemorySwappiness": -1, "New": {"A": []}}});
    assert!(read(zero).is_ok());
    for (host, message) in [
        (json!({"New": {"A": [0]}}), "HostConfig.New: not supported by Weft"),
        (json!({"Runtime": "kata"}), "HostConfig.Runtime: only \"runc\""),
        (json!({"Memory": "1g"}), "HostConfig.Memory: invalid type"),
        (json!({"Binds": ["./a:/a"]}), "HostConfig.Binds: the source must be"),
        (json!({"SecurityOpt": ["seccomp=/profile.json"]}), "HostConfig.SecurityOpt: "),
        (
            json!({"PortBindings": {"80/tcp": [{"HostPort": "x"}]}}),
            "HostConfig.PortBindings.80/tcp[0]",
        ),
    ] {
        let error = read(json!({"HostConfig": host})).unwrap_err();
        assert!(error.starts_with(message), "{error:?}");
    }
}

#[test]
fn bodies_are_read_as_in_go() {
    let odd = json!({"User": "1", "user": "7", "Cmd": null, "cmd": "run", "labels": {"a": null}});
    let usual = json!({"User": "7", "Cmd": ["run"], "Labels": {"a": ""}});
    assert_eq!(read(odd).unwrap(), read(usual).unwrap());
}

#[test]
fn ports_on_the_host_network_cause_a_warning() {
    let body = json!({"HostConfig": {"NetworkMode": "host", "PortBindings": {"80/tcp": [{}]}}});
    let (spec, warnings) = read(body).unwrap();
    assert!(spec.publish.is_empty());
    assert_eq!(warnings, ["HostConfig.PortBindings has no effect: the network mode is host"]);
}

#[test]
fn health_check_without_a_test_keeps_its_settings() {
    let health = |check: Value| {
        let (spec, warnings) = read(json!({"Healthcheck": check})).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
        spec.container.unwrap().health
    };
    assert_eq!(health(json!({"Test": [], "Interval": 0})), None);
    let kept = health(json!({"Retries": 2, "StartInterval": 7})).unwrap();
    assert_eq!((kept.test.len(), kept.retries, kept.start_interval.unwrap().nanos), (0, 2, 7));
}
