//! Tests of the rules that differ from serde_json.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{from_slice, words};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Sample {
    user: String,
    size: u64,
    env: Vec<String>,
    #[serde(deserialize_with = "words")]
    cmd: Vec<String>,
    labels: BTreeMap<String, String>,
    inner: Option<Box<Sample>>,
}

#[test]
fn documents_are_read_as_in_go() {
    for (text, pointer, expected) in [
        (r#"{"uSER":"7"}"#, "/User", json!("7")),
        (r#"{"u\u017fer":"7"}"#, "/User", json!("7")),
        (r#"{"User":"1","user":"2"}"#, "/User", json!("2")),
        (r#"{"user":"1","User":"2"}"#, "/User", json!("2")),
        (r#"{"User":"1","User":null}"#, "/User", json!("1")),
        (r#"{"User":"a\ud83d\ude00\ud83d\\ud83d"}"#, "/User", json!("a\u{1f600}\u{fffd}\\ud83d")),
        (r#"{"Size":null}"#, "/Size", json!(0)),
        (r#"{"Env":["a",null]}"#, "/Env", json!(["a", ""])),
        (r#"{"Env":["a"],"env":null}"#, "/Env", json!([])),
        (r#"{"Env":["a","b"],"env":["c"]}"#, "/Env", json!(["c"])),
        (r#"{"cmd":"a b"}"#, "/Cmd", json!(["a b"])),
        (r#"{"cmd":["a"]}"#, "/Cmd", json!(["a"])),
        (r#"{"cmd":null}"#, "/Cmd", json!([])),
        (r#"{"labels":{"A":"1","a":null}}"#, "/Labels", json!({"A": "1", "a": ""})),
        (r#"{"Labels":{"a":"1"},"labels":{"b":"2"}}"#, "/Labels", json!({"a": "1", "b": "2"})),
        (r#"{"Labels":{"a":"1"},"labels":null}"#, "/Labels", json!({})),
        (r#"{"Inner":{"user":"1"},"inner":{"size":2}}"#, "/Inner/User", json!("1")),
        (r#"{"Inner":{"user":"1"},"inner":null}"#, "/Inner", Value::Null),
        (r#"{"other":[{}],"other":1}"#, "/User", json!("")),
        ("null", "/User", json!("")),
    ] {
        let sample: Sample = from_slice(text.as_bytes()).unwrap();
        assert_eq!(json!(sample).pointer(pointer), Some(&expected), "{text}");
    }
    assert_eq!(from_slice::<Sample>(b"{\"User\":\"a\xff\"}").unwrap().user, "a\u{fffd}");
}

#[test]
fn errors_name_the_field() {
    for (text, expected) in [
        (r#"{"inner":{"user":7}}"#, "Inner: User: invalid type"),
        (r#"{"size":1.5}"#, "Size: invalid type"),
        (r#"{"labels":[]}"#, "Labels: invalid type"),
        (r#"{"inner":[]}"#, "Inner: invalid type"),
        ("{} x", "trailing characters"),
        (r#"{"User":"\"#, "EOF"),
    ] {
        let error = from_slice::<Sample>(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}
