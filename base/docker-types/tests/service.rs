//! Reads the spec of a service as the Engine API does, and shows it again.

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use weft_docker_types::{
        json::{meta::View, service_spec::ServiceSpec},
        read,
    };
    use weft_proto::v1::{self, service_mode::Mode};

    fn updated(mut spec: v1::ServiceSpec, body: Value) -> Result<v1::ServiceSpec, String> {
        read::request(body, |body: ServiceSpec, report| body.apply(&mut spec, report))?;
        Ok(spec)
    }

    fn created(body: Value) -> Result<v1::ServiceSpec, String> {
        updated(v1::ServiceSpec::default(), body)
    }

    #[test]
    fn keys_have_any_case_but_labels_keep_theirs() {
        let body = json!({"mode": {"replicated": {"REPLICAS": 2}}, "labels": {"a": "1", "A": "2"}});
        let spec = created(body).unwrap();
        assert!(matches!(spec.mode.unwrap().mode, Some(Mode::Replicated(it)) if it.replicas == 2));
        assert_eq!(spec.labels.len(), 2);
    }

    #[test]
    fn service_that_is_sent_back_is_unchanged() {
        let mut spec =
            created(serde_json::from_str(include_str!("service.json")).unwrap()).unwrap();
        // Settings that Docker does not have.
        spec.ports[0].host_ip = "127.0.0.1".into();
        spec.container.as_mut().unwrap().shm_size = 1 << 20;
        let shown = ServiceSpec::new(&spec, View::Api(&[])).into();
        assert_eq!(updated(spec.clone(), shown), Ok(spec));
    }

    #[test]
    fn hosts_are_shown_as_given_until_they_change() {
        let hosts = json!(["192.0.2.1 one two", "192.0.2.1 three"]);
        let shown = |spec: &v1::ServiceSpec| {
            Value::from(ServiceSpec::new(spec, View::Api(&[])))["TaskTemplate"]["ContainerSpec"]["Hosts"].take()
        };
        let mut spec =
            created(json!({"TaskTemplate": {"ContainerSpec": {"Hosts": hosts}}})).unwrap();
        assert_eq!(shown(&spec), hosts);
        spec.container.as_mut().unwrap().hosts.truncate(1);
        assert_eq!(shown(&spec), json!(["192.0.2.1 one"]));
    }

    #[test]
    fn all_problems_are_named_by_their_paths() {
        let ports = json!([null, {"HostIP": "::1", "TargetPort": "80", "PublishMode": "all"}]);
        let body = json!({"Labels": {"a": 1}, "EndpointSpec": {"Ports": ports}, "New": {"A": []}});
        let problems = [
            "Labels: a: invalid type: integer `1`, expected a string",
            "EndpointSpec.Ports[1].TargetPort: invalid type: string \"80\", expected u32",
            "EndpointSpec.Ports[1].HostIP: not supported by Weft",
            "EndpointSpec.Ports[1].PublishMode: \"all\": expected ingress, host",
        ];
        assert_eq!(created(body), Err(problems.join("; ")));
    }
}
