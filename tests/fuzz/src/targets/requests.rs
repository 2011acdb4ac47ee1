//! Requests of virtual machines and of Docker's clients.

use std::{
    net::{Ipv6Addr, SocketAddr},
    panic,
};

use weft_docker_api::{
    check_body,
    fuzzing::{Query, split_version, time},
};

/// A reply belongs to its request, offers no other address, and goes to no third party.
pub fn dhcp(bytes: &[u8]) {
    let from = SocketAddr::from((Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 2), 546));
    // The fuzzer's hook would abort at the panics of the decoder, which the server catches.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let replies = panic::catch_unwind(|| {
        weft_worker::fuzzing::dhcp_replies(&bytes[..bytes.len().min(1500)], from)
    });
    panic::set_hook(hook);
    let [four, six] = replies.expect("no panic leaves the server");
    if let Some((reply, to)) = four {
        assert_eq!((reply[0], &reply[4..8]), (2, &bytes[4..8]));
        assert!(matches!(reply[16..20], [0, 0, 0, 0] | [10, 0, 0, 2]));
        assert!(["10.0.0.2:68", "255.255.255.255:68"].contains(&to.to_string().as_str()));
    }
    if let Some((reply, to)) = six {
        assert_eq!((&reply[1..4], to), (&bytes[1..4], from));
    }
}

/// A path, a query and a body. A refusal gives a reason.
pub fn docker(bytes: &[u8]) {
    let Some([target, query, body]) = super::texts(bytes) else { return };
    let ((_, path), query) = (split_version(target), Query::new(query));
    assert!(target.ends_with(path));
    if query.consent("force").is_ok_and(|given| given) {
        assert!(query.flag("force"));
    }
    let _ = (query.filters(), query.object_version(), time(query.text("since")));
    let result = serde_json::from_str(body).ok().and_then(|body| check_body(path, body));
    assert_ne!(result, Some(Err(String::new())));
}
