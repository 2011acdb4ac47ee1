//! Tests of the conversion of stack files to specs.

use super::*;

/// Has every key that is used, one in each line.
const FULL: &str = include_str!("full.yml");

fn convert(text: &str) -> Result<(v1::DeployStackRequest, Vec<Diagnostic>)> {
    let mut warnings = Vec::new();
    let project = Project::from_text("app.yml", text, &mut warnings)?;
    Ok((super::convert(&project, "app", &mut warnings)?, warnings))
}

#[test]
fn objects_get_dockers_names_and_labels() {
    let (request, warnings) = convert(FULL).unwrap();
    assert_eq!(warnings, []);
    let networks: Vec<_> = request.networks.iter().map(|spec| &spec.name).collect();
    assert_eq!(networks, ["app_back", "app_default"]);
    let web = &request.services[1];
    let container = web.container.as_ref().unwrap();
    assert_eq!((&*web.name, &*web.labels[stack::IMAGE]), ("app_web", "nginx:1.27"));
    assert_eq!(web.labels[stack::DEPENDS_ON], "app_db:service_started");
    assert_eq!(web.networks[0].aliases, ["www", "web"]);
    assert_eq!(web.networks[1].network, "edge");
    assert_eq!(web.update.unwrap().order(), v1::UpdateOrder::StartFirst);
    assert_eq!(web.rollback.unwrap().parallelism, Some(1));
    assert_eq!(web.restart.unwrap().condition(), v1::RestartCondition::OnFailure);
    let (secret, volume) = (&container.secrets[0], &container.mounts[1]);
    assert_eq!((&*secret.source, &*secret.target, secret.mode), ("key-v2", "key", Some(0o440)));
    assert_eq!(volume.source, "app_data");
    let (network, secret) = (&request.networks[1], &request.secrets[0]);
    for labels in
        [&web.labels, &container.labels, &volume.volume_labels, &network.labels, &secret.labels]
    {
        assert_eq!(stack::name(labels), Some("app"));
    }
}

#[test]
fn health_check_without_a_test_keeps_its_settings() {
    let file = "services: {web: {image: web, healthcheck: {retries: 2, start_interval: 1s}}}";
    let (request, warnings) = convert(file).unwrap();
    assert_eq!(warnings, []);
    let health = request.services[0].container.clone().unwrap().health.unwrap();
    assert_eq!((health.test.len(), health.retries), (0, 2));
    assert_eq!(health.start_interval.unwrap().seconds, 1);
}

/// A wrong value must be reported, unless the key takes any text, in which case it must arrive.
#[test]
fn no_value_is_dropped_silently() {
    const WRONG: &str = "?! x";
    let lines: Vec<_> = FULL.lines().collect();
    for (index, line) in lines.iter().enumerate() {
        let Some((key, _)) = line.split_once(": ") else { continue };
        let (mut changed, line) = (lines.clone(), format!("{key}: '{WRONG}'"));
        changed[index] = &line;
        let said = match convert(&changed.join("\n")) {
            Ok((request, warnings)) if warnings.is_empty() => {
                let is_content = request.secrets.iter().any(|spec| spec.data == WRONG.as_bytes());
                assert!(is_content || format!("{request:?}").contains("?!"), "{line}");
                continue;
            }
            Ok((_, mut warnings)) => warnings.remove(0),
            Err(error) => error,
        };
        // Values that are checked together are reported at the key that contains them.
        assert!((index.saturating_sub(3)..=index + 1).contains(&said.line), "{line}: {said}");
        assert!(&*said.file == "app.yml" && !said.key.is_empty(), "{line}: {said}");
    }
}

#[test]
fn wrong_one_of_many_mounts_is_named() {
    let mounts: String = (0..10_000).map(|n| format!("    - /{}\n", n % 9_000)).collect();
    let error =
        convert(&format!("services:\n  a:\n    image: a\n    volumes:\n{mounts}")).unwrap_err();
    assert_eq!(error.key, "services.a.volumes[9000]", "{error}");
}

#[test]
fn copies_of_a_volume_are_limited() {
    let mounts: String = (0..100).map(|n| format!("'data:/{n}', ")).collect();
    let volume = format!("volumes: {{data: {{driver_opts: {{o: {}}}}}}}", "x".repeat(1 << 20));
    let error = convert(&format!("services: {{a: {{image: a, volumes: [{mounts}]}}}}\n{volume}"));
    assert!(error.err().is_some_and(|error| error.message.contains("more than 64 MiB")));
}
