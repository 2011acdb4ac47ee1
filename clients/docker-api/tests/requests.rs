//! Sends the bodies of recorded requests through the readers of the Engine API.
//!
//! A recording has a JSON object on each line: `m` is the method, `p` the path without the version,
//! and `b` the body. `requests.jsonl` was recorded from the docker command 28.2 and docker-py 7.

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weft_docker_api::check_body;

    /// Checks that no body causes an error or a warning, and returns their number.
    fn replay(recording: &str) -> usize {
        let (mut count, mut failures) = (0, Vec::new());
        for (line, text) in (1..).zip(recording.lines()) {
            let request: Value = serde_json::from_str(text).unwrap();
            let Some(path) = request["p"].as_str().filter(|_| request["m"] == "POST") else {
                continue;
            };
            let Some(result) = check_body(path, request["b"].clone()) else { continue };
            count += 1;
            if result != Ok(Vec::new()) {
                failures.push(format!("line {line}: {path}: {result:?}"));
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
        count
    }

    #[test]
    fn requests_of_stock_clients_are_accepted() {
        let recording = include_str!("requests.jsonl");
        assert_eq!(replay(recording), recording.lines().count());
    }

    #[test]
    #[ignore = "interop: make interop REQUESTS=FILE"]
    fn requests_of_a_file_are_accepted() {
        let path = std::env::var("REQUESTS").expect("REQUESTS names a recording");
        let count = replay(&std::fs::read_to_string(path).unwrap());
        assert!(count > 0, "the recording has no request that creates or updates an object");
        println!("{count} bodies were accepted");
    }

    #[test]
    fn what_stack_files_may_have_causes_a_warning() {
        let spread = json!({"Spread": {"SpreadDescriptor": "node.id"}});
        for (template, key) in [
            (json!({"Placement": {"Preferences": [spread]}}), "Preferences[0].Spread"),
            (json!({"LogDriver": {"Name": "gelf", "Options": {"a": "b"}}}), "LogDriver.Name"),
            (json!({"LogDriver": {"Name": "local", "Options": {"a": "b"}}}), "Options.a"),
        ] {
            let body = json!({"TaskTemplate": template});
            let warnings = check_body("/services/create", body).unwrap().unwrap();
            let expected = format!("{key} has no effect");
            assert!(matches!(&warnings[..], [only] if only.contains(&expected)), "{warnings:?}");
        }
        let body = json!({"Driver": "overlay", "Options": {"encrypted": "yes"}});
        let warnings = check_body("/networks/create", body).unwrap().unwrap();
        assert_eq!(warnings, ["encrypted=yes is read as true, as in Swarm"]);
    }
}
