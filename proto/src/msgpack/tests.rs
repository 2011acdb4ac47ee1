//! Compares the decoder with that of `rmp_serde`.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use proptest::prelude::*;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    Numbers(u8, u16, u32, u64, i8, i16, i32, i64),
    Text(String),
    Std { flag: bool, ratio: f64, address: SocketAddr, time: Option<Duration> },
    List(Vec<Shape>),
    Map(BTreeMap<String, Shape>),
}

fn shape() -> impl Strategy<Value = Shape> {
    let numbers = any::<(u8, u16, u32, u64, i8, i16, i32, i64)>()
        .prop_map(|(a, b, c, d, e, f, g, h)| Shape::Numbers(a, b, c, d, e, f, g, h));
    let std = (any::<(bool, std::net::IpAddr, u16, Option<Duration>)>(), -1e9..1e9).prop_map(
        |((flag, ip, port, time), ratio)| Shape::Std {
            flag,
            ratio,
            address: (ip, port).into(),
            time,
        },
    );
    let leaf = prop_oneof![Just(Shape::Unit), numbers, ".{0,300}".prop_map(Shape::Text), std];
    leaf.prop_recursive(2, 40, 20, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..20).prop_map(Shape::List),
            prop::collection::btree_map(".{0,3}", inner, 0..20).prop_map(Shape::Map),
        ]
    })
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).unwrap()
}

proptest! {
    #[test]
    fn values_round_trip_and_truncated_ones_are_refused(value in shape(), at: prop::sample::Index) {
        let bytes = encode(&value);
        prop_assert_eq!(decode::<Shape>(&bytes), Ok(value.clone()));
        prop_assert!(decode::<Shape>(&bytes[..at.index(bytes.len())]).is_err());
        let list = encode(&[&value, &value]);
        prop_assert_eq!(elements(&list), Ok(vec![bytes.as_slice(); 2]));
    }

    #[test]
    fn damaged_values_are_refused_or_read_as_by_rmp_serde(
        value in shape(),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut bytes = encode(&value);
        *at.get_mut(&mut bytes) = byte;
        if let Ok(ours) = decode::<Shape>(&bytes) {
            let theirs: Shape = rmp_serde::from_slice(&bytes).unwrap();
            // A NaN is not equal to itself.
            prop_assert_eq!(encode(&ours), encode(&theirs));
        }
    }
}

#[test]
fn values_with_32_bit_lengths_are_decoded() {
    let many = 70_000;
    let map = (0..many).map(|key| (key.to_string(), Shape::Unit)).collect();
    let parts =
        [Shape::Text("x".repeat(many)), Shape::List(vec![Shape::Unit; many]), Shape::Map(map)];
    assert_eq!(decode(&encode(&parts)), Ok(parts));
}

#[test]
fn skipped_fields_are_reported_with_their_path() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Old {
        Create { nodes: Vec<Node> },
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Node {
        name: String,
    }
    let new =
        serde_json::json!({"Create": {"nodes": [{"zone": [{"a": 1}], "name": "n"}], "why": 1}});
    let mut paths = Vec::new();
    let old = decode_reporting(&encode(&new), &mut |path| paths.push(path.join(".")));
    assert_eq!(old, Ok(Old::Create { nodes: vec![Node { name: "n".into() }] }));
    assert_eq!(paths, ["Create.nodes.zone", "Create.why"]);
}

#[test]
fn deep_nesting_does_not_overflow_the_stack() {
    let nested = [vec![0x91; 1_000_000], vec![0]].concat();
    assert!(decode::<IgnoredAny>(&nested).is_ok());
    let error = decode::<serde_json::Value>(&nested).unwrap_err();
    assert_eq!(error.to_string(), "the data is nested too deeply");
}
