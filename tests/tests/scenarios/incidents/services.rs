//! Incidents of programs, jobs and releases. A comment names the report or the rule of kube-prometheus
//! that the following rows are modelled on.

use std::time::Duration;

use weft_tests::eventually;

use super::{
    Incident, play_all,
    stage::{HEALTH_CHECK, Site, Stage, hang_share},
};

const TABLE: &[Incident] = &[
    // KubeAPIErrorBudgetBurn: all requests, one page, or a share of them.
    Incident {
        name: "database-gone",
        strike: |site| site.set_mode("500"),
        cause: "gets 500",
        ..Incident::OUTAGE
    },
    Incident {
        name: "broken-page",
        strike: |site| site.set_mode("cart-500"),
        cause: "/cart gets 500",
        ..Incident::OUTAGE
    },
    Incident {
        name: "load-shedding",
        strike: |site| site.set_mode("third"),
        cause: "gets 503",
        ..Incident::OUTAGE
    },
    // traefik/traefik#2136: a backend takes requests and answers none.
    Incident {
        name: "empty-pool",
        flags: HEALTH_CHECK,
        strike: |site| site.set_mode("hang"),
        cause: "no answer",
        ..Incident::OUTAGE
    },
    Incident {
        name: "locked-table",
        strike: |site| site.set_mode("cart-hang"),
        cause: "/cart gets no answer",
        ..Incident::OUTAGE
    },
    // Stack Overflow, 20 July 2016: a regular expression makes pages take too long.
    Incident {
        name: "slow-pages",
        strike: |site| {
            site.run("route create -d --replace --no-tls --timeout 2s @.test @:80");
            site.set_mode("slow");
        },
        cause: "gets 504",
        ..Incident::OUTAGE
    },
    // TargetDown.
    Incident {
        name: "cut-pages",
        strike: |site| site.set_mode("cut"),
        cause: "gets 502",
        ..Incident::OUTAGE
    },
    Incident {
        name: "stalled-pages",
        strike: |site| site.set_mode("stall"),
        cause: "no answer",
        ..Incident::OUTAGE
    },
    Incident {
        name: "dying-workers",
        strike: |site| site.set_mode("reset"),
        cause: "gets 502",
        ..Incident::OUTAGE
    },
    Incident {
        name: "closed-listener",
        strike: |site| site.set_mode("deaf"),
        cause: "gets 502",
        mend: |site| site.run("service update -d --env-add MODE=ok @"),
        ..Incident::OUTAGE
    },
    Incident {
        name: "wrong-port",
        strike: |site| site.run("route create -d --replace --no-tls @.test @:81"),
        cause: "gets 502",
        mend: |site| site.run("route create -d --replace --no-tls @.test @:80"),
        ..Incident::OUTAGE
    },
    // KubePodCrashLooping. Cloudflare, 18 November 2025: a generated file makes a program panic.
    Incident {
        name: "bad-file",
        strike: |site| site.set_mode("crash"),
        cause: "exit (3)",
        ..Incident::OUTAGE
    },
    Incident {
        name: "clean-exits",
        strike: |site| site.set_mode("quit"),
        cause: "exited",
        ..Incident::OUTAGE
    },
    Incident {
        name: "slow-loop",
        strike: |site| site.set_mode("crash-later"),
        cause: "have crashed",
        ..Incident::OUTAGE
    },
    // openshift/origin#7412: kills for memory go unnoticed.
    Incident {
        name: "memory-leak",
        flags: "--limit-memory 20m",
        strike: |site| site.set_mode("leak"),
        cause: "out of memory",
        ..Incident::THREAT
    },
    // KubePodNotReady.
    Incident {
        name: "failing-check",
        flags: HEALTH_CHECK,
        strike: |site| site.set_mode("unhealthy"),
        cause: "unhealthy",
        ..Incident::OUTAGE
    },
    Incident {
        name: "never-ready",
        flags: HEALTH_CHECK,
        strike: |site| {
            site.run("service update --readiness @");
            site.set_mode("unhealthy");
        },
        cause: "not ready",
        ..Incident::OUTAGE
    },
    // KubeDeploymentReplicasMismatch, alone and before an outage.
    Incident {
        name: "no-room",
        flags: "--replicas-max-per-node 1",
        strike: |site| site.run("service scale -d @=2"),
        cause: "no suitable node",
        mend: |site| site.run("service scale @=1"),
        ..Incident::THREAT
    },
    Incident {
        name: "masked",
        flags: "--replicas-max-per-node 1",
        strike: crash_after_an_alert,
        cause: "no task runs",
        ..Incident::OUTAGE
    },
    // KubeDeploymentRolloutStuck.
    Incident {
        name: "stuck-release",
        flags: "--update-order start-first",
        strike: |site| site.run("service update -d --env-add MODE=crash @"),
        cause: "update is paused",
        mend: |site| site.run("service rollback @"),
        ..Incident::THREAT
    },
    // KubeContainerWaiting. containerd/containerd#1722: the server of a share is gone.
    Incident {
        name: "hung-share",
        strike: |site| {
            hang_share(site.stage, site.host(1));
            site.run("service update -d --mount-add type=bind,src=$dir/share,dst=/share @");
        },
        cause: "share, whose file system",
        mend: |site| site.run("service rollback @"),
        ..Incident::THREAT
    },
    // KubeJobFailed. GitLab, 31 January 2017: the dump had been failing in silence.
    Incident {
        name: "failed-dump",
        strike: |site| schedule(site, "false"),
        cause: "exit (1)",
        mend: repair_job,
        ..Incident::THREAT
    },
    // KubeJobNotCompleted. hashicorp/nomad#18739: one run holds up all later ones.
    Incident {
        name: "endless-dump",
        strike: skip_a_run,
        cause: "had not ended",
        mend: repair_job,
        ..Incident::THREAT
    },
    // KubeClientCertificateExpiration.
    Incident {
        name: "old-key",
        strike: |site| site.run("user add @ --read shop --key --ttl 20s"),
        cause: "expire",
        mend: |site| site.run("user renew @"),
        ..Incident::THREAT
    },
];

fn crash_after_an_alert(site: &Site<'_>) {
    site.run("service scale -d @=2");
    eventually("the first alert", super::TOLD_WITHIN, || {
        site.stage
            .webhook
            .open()
            .into_iter()
            .find(|alert| alert.subject.contains(site.name))
            .ok_or("none".to_owned())
    });
    site.set_mode("crash");
}

fn schedule(site: &Site<'_>, command: &str) {
    let line = format!(
        "service create -d --init --name {}-job --mode replicated-job --restart-condition none --schedule *\t*\t*\t*\t* {} {command}",
        site.name,
        site.stage.lab.image()
    );
    site.host(1).weft(&Vec::from_iter(line.split(' '))).ok();
    site.run("service update -d --force @-job");
}

fn skip_a_run(site: &Site<'_>) {
    schedule(site, "sleep 1000");
    eventually("a run is skipped", Duration::from_secs(90), || {
        site.weft("service inspect @-job").has("had not ended")
    });
}

fn repair_job(site: &Site<'_>) {
    site.run("service update -d --force --args true @-job");
}

#[test]
#[ignore = "soak: waits for alerts and their ends"]
fn each_is_told_with_its_cause_and_ends_on_evidence() {
    let stage = Stage::new(1, 0);
    play_all(TABLE, |incident| incident.name, |incident| incident.play(&stage, incident.name));
}
