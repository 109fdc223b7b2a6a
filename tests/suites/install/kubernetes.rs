//! The Helm chart: its output, and runs with local processes as pods.

use std::fs;
use std::time::Duration;

use almandine_tests::pods::{Chart, Plan, Step, deploy_dir, run_plan};
use almandine_tests::process::{Directory, TestNode, Tool};
use serde_json::{Value, json};

pub(super) const MODES: [&str; 3] = ["standalone", "group", "cluster"];
/// Values that enable the optional parts of the templates.
pub(super) const OPTIONS: &str = "tls.existingSecret=tls,auth.metricsPasswordKey=metrics,auth.existingSecret=auth,serviceMonitor.enabled=true,\
    failureDomain=zone,persistence.storageClass=fast,podLabels.a=b,podAnnotations.a=b,nodeSelector.a=b,\
    extraVolumes[0].name=acl,extraVolumes[0].secret.secretName=acl,extraVolumeMounts[0].name=acl,extraVolumeMounts[0].mountPath=/acl,\
    tolerations[0].operator=Exists,imagePullSecrets[0].name=registry,priorityClassName=high,\
    hooks.podAnnotations.a=b,proxy.serviceAnnotations.a=b,endpoint.serviceAnnotations.a=b,\
    standby.user=site,standby.existingSecret=site,standby.sentinelPasswordKey=sentinel,\
    standby.tls.existingSecret=site-tls,standby.tls.clientCertificate=true,\
    serviceMonitor.labels.a=b,backup.destination=s3://b/p,\
    backup.existingSecret=cloud,backup.serviceAccountName=backup,backup.podLabels.a=b,backup.podAnnotations.a=b,\
    backup.extraVolumes[0].name=ca,backup.extraVolumes[0].secret.secretName=ca,\
    backup.extraVolumeMounts[0].name=ca,backup.extraVolumeMounts[0].mountPath=/ca";
pub(super) const EXTERNAL: &str = "mode=cluster,cluster.replicas=0,external.addresses[0].ipv4=203.0.113.1,\
    external.addresses[1].ipv6=2001:db8::1,external.addresses[1].annotations.a=b,\
    external.addresses[2].ipv4=203.0.113.1,external.addresses[2].port=7002";

#[test]
#[ignore = "needs Helm"]
fn chart_passes_helm_lint() {
    let chart = Chart::find();
    for mode in MODES {
        let values = format!("mode={mode},{OPTIONS}");
        chart
            .helm(&["lint", "--strict", "--set", &values])
            .success();
    }
    let version = format!("appVersion: {}\n", env!("CARGO_PKG_VERSION"));
    assert!(chart.helm(&["show", "chart"]).success().contains(&version));
}

/// `UPDATE_EXPECT=1` rewrites the files.
#[test]
#[ignore = "needs Helm"]
fn plain_manifests_are_the_output_of_the_chart() {
    let chart = Chart::find();
    for (file, release, flag) in [
        ("group", "almandine", "--set=proxy.enabled=false"),
        ("primary", "almandine", "--show-only=templates/proxy.yaml"),
        ("cluster", "almandine-cluster", "--set=mode=cluster"),
    ] {
        let secret = format!("--set=auth.existingSecret={release}");
        let args = ["template", release, "--no-hooks", &secret, flag];
        let header = "# Generated; see docs/guides/kubernetes.md.";
        let command = format!("# helm {} deploy/helm/almandine", args.join(" "));
        let expected = format!(
            "{header}\n{command}\n{}\n",
            chart.helm(&args).success().trim_end()
        );
        let path = deploy_dir().join(format!("kubernetes/{file}.yaml"));
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&path, &expected).expect("write the manifest");
        }
        let found = fs::read_to_string(&path).expect("read the manifest");
        // Helm versions differ in the empty lines between objects.
        let [found, expected] =
            [&found, &expected].map(|text| text.lines().filter(|line| !line.is_empty()));
        assert!(
            found.eq(expected),
            "{file}.yaml is stale; run this test with UPDATE_EXPECT=1"
        );
    }
}

#[test]
#[ignore = "needs Helm"]
fn pods_get_their_region_and_zone_from_their_labels() {
    let values = "--set=failureDomain=region,config.cluster-home-region=east";
    let manifests = Chart::find()
        .helm(&["template", "test", values])
        .success()
        .to_owned();
    for expected in [
        "name: ALMANDINE_REGION",
        "metadata.labels['topology.kubernetes.io/region']",
        "metadata.labels['topology.kubernetes.io/zone']",
        "topologyKey: topology.kubernetes.io/region",
        "--cluster-home-region",
    ] {
        assert!(manifests.contains(expected), "{expected}: {manifests}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn invalid_values_are_rejected() {
    let chart = Chart::find();
    for (values, reason) in [
        ("shards=4", "shards"),
        ("group.replicas=1", "replicas"),
        ("group.replicas=5", "replicas"),
        (
            "mode=cluster,cluster.shards=1,cluster.replicas=1",
            "at least three pods",
        ),
        ("mode=cluster,config.min-insync=4", "every write would fail"),
        (
            "mode=cluster,external.addresses[0].ipv4=203.0.113.1",
            "each of the 9 pods",
        ),
        ("backup.destination=/tmp", "destination"),
        (
            "mode=standalone,standby.from[0]=a:1",
            "a group or a cluster",
        ),
        ("standby.tls.clientCertificate=true", "existingSecret"),
        ("resources.requests.memory=4Gi", "set both"),
        ("resources.requests.memory=512m", "thousandths"),
        ("config.port=7000", "managed by the chart"),
        ("fullnameOverride=a.b", "DNS label"),
    ] {
        let error = chart.helm(&["template", "--set", values]).err;
        assert!(error.contains(reason), "{values}: {error}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn config_values_become_flags() {
    let chart = Chart::find();
    let config = json!({
        "appendonly": false,
        "maxmemory": 2_000_000_000,
        "save": [60, 1],
        "dbfilename": "$(A)",
        "database-maxmemory-policy": [1, "noeviction"],
    });
    let yaml = chart
        .helm(&["template", "--set-json", &format!("config={config}")])
        .success();
    let words: Vec<&str> = yaml
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- "))
        .collect();
    let flags = words.join(" ").replace('"', "");
    for flag in [
        "--appendonly no",
        "--maxmemory 2000000000",
        "--save 60 1",
        "--database-maxmemory-policy 1 noeviction",
        "--dbfilename $$(A)",
    ] {
        assert!(flags.contains(flag), "{flag}: {flags}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn probes_and_scrapes_use_https_and_the_metrics_user() {
    let values = "tls.existingSecret=tls,serviceMonitor.enabled=true";
    let yaml = Chart::find().helm(&["template", "--set", values]).success();
    assert_eq!(yaml.matches("scheme: HTTPS").count(), 3);
    // The check runs before the Secret has the password.
    assert_eq!(yaml.matches("/auth/metrics-password").count(), 1);
    for text in [
        "--http-tls",
        "scheme: https",
        "key: \"metrics-password\"",
        "username: bWV0cmljcw==",
    ] {
        assert!(yaml.contains(text), "{text}");
    }
    for (values, has_flag) in [
        ("serviceMonitor.enabled=true", false),
        (&format!("{values},tls.http=false"), true),
    ] {
        let yaml = Chart::find().helm(&["template", "--set", values]).success();
        assert!(!yaml.to_lowercase().contains("scheme: https"), "{values}");
        assert_eq!(yaml.contains("--http-tls"), has_flag, "{values}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn scaling_restarts_no_pod() {
    let chart = Chart::find();
    let templates = |values: String| -> Vec<Value> {
        let manifest = chart.render(&values);
        let owners = manifest
            .all("StatefulSet")
            .chain(manifest.all("Deployment"));
        owners
            .map(|owner| owner["spec"]["template"].clone())
            .collect()
    };
    let larger = "group.replicas=4,cluster.shards=5,cluster.replicas=3";
    for mode in ["group", "cluster"] {
        assert_eq!(
            templates(format!("mode={mode}")),
            templates(format!("mode={mode},{larger}"))
        );
    }
}

/// The services, disruption budget and StatefulSet must agree on labels and ports, which no schema checks.
#[test]
#[ignore = "needs Helm"]
fn selectors_and_ports_are_consistent() {
    let chart = Chart::find();
    for name in ["group", "cluster"] {
        let manifest = chart.render(&format!("mode={name},proxy.enabled=false"));
        let set = manifest.one("StatefulSet");
        let labels = &set["spec"]["template"]["metadata"]["labels"];
        assert_eq!(&set["spec"]["selector"]["matchLabels"], labels);
        let budget = manifest.one("PodDisruptionBudget");
        assert_eq!(&budget["spec"]["selector"]["matchLabels"], labels);
        let container = &set["spec"]["template"]["spec"]["containers"][0];
        let ports = container["ports"].as_array().expect("ports");
        for service in manifest.all("Service") {
            assert_eq!(&service["spec"]["selector"], labels);
            for port in service["spec"]["ports"].as_array().expect("ports") {
                let is_same_port = |known: &&Value| {
                    known["containerPort"] == *port.get("targetPort").unwrap_or(&port["port"])
                };
                assert!(
                    ports.iter().any(|known| is_same_port(&known)),
                    "{name}: {port}"
                );
            }
        }
        let governs = |service: &&Value| service["metadata"]["name"] == set["spec"]["serviceName"];
        let service = manifest.all("Service").find(governs);
        let service = service.expect("the headless service");
        assert_eq!(service["spec"]["clusterIP"], "None");
        assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
    }
}

fn args_of(pod: &Value) -> impl Iterator<Item = &str> {
    pod["spec"]["containers"][0]["args"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

#[test]
#[ignore = "needs Helm"]
fn only_the_installation_makes_a_release_a_standby() {
    let chart = Chart::find();
    let plain = chart.render("mode=group");
    let standby = chart.render("standby.from[0]=a:1,standby.from[1]=b:2,standby.sentinelName=m");
    assert_eq!(plain.one("StatefulSet"), standby.one("StatefulSet"));
    for job in ["almandine-pre-upgrade", "almandine-post-upgrade"] {
        assert_eq!(plain.named("Job", job), standby.named("Job", job));
    }
    let job = standby
        .named("Job", "almandine-post-install")
        .expect("the Job");
    assert_eq!(
        Vec::from_iter(args_of(&job["spec"]["template"])).join(" "),
        "standby follow --no-wait --from=a:1,b:2 --sentinel=m --node=almandine:6379"
    );
}

#[test]
#[ignore = "needs Helm"]
fn the_hook_before_a_first_sync_needs_nothing_to_exist() {
    let chart = Chart::find();
    for mode in ["group", "cluster"] {
        let manifest = chart.render(&format!("mode={mode},{OPTIONS}"));
        let pod = &manifest
            .named("Job", "almandine-pre-upgrade")
            .expect("the Job")["spec"]["template"];
        assert_eq!(
            pod.to_string().matches("\"optional\":true").count(),
            3,
            "{pod}"
        );
        assert_eq!(
            pod["spec"]["containers"][0]["image"],
            concat!("almandine:", env!("CARGO_PKG_VERSION"))
        );
        assert!(
            Tool::almandine()
                .args(args_of(pod))
                .run(b"")
                .success()
                .contains("Nothing to do")
        );
    }
}

#[test]
#[ignore = "needs Helm"]
fn a_node_accepts_the_external_address_and_the_backup_of_the_chart() {
    let chart = Chart::find();
    let (manifest, dir) = (
        chart.render(&format!("{EXTERNAL},backup.destination=s3://b")),
        Directory::new(),
    );
    let files = &manifest
        .named("ConfigMap", "almandine-external")
        .expect("the addresses")["data"];
    fs::write(
        dir.path("2.conf"),
        files["almandine-2.conf"].as_str().expect("a file"),
    )
    .expect("write the file");
    let node = TestNode::start_with(&[&format!("--include={}", dir.path("2.conf").display())]);
    let cli = Tool::almandine().args(["cli", "-n", &node.address().to_string()]);
    assert!(
        cli.run(b"CONFIG GET cluster-announce-client-port\nCONFIG SET requirepass p")
            .success()
            .contains("7002")
    );
    fs::write(dir.path("password"), "p").expect("write the file");
    let root = dir.path("").display().to_string();
    let local = |word: &str| {
        word.replace("s3://", &root)
            .replace("/auth/", &root)
            .replace("almandine:6379", &node.address().to_string())
    };
    let args =
        args_of(&manifest.one("CronJob")["spec"]["jobTemplate"]["spec"]["template"]).map(local);
    let output = Tool::almandine().args(args).run(b"");
    assert!(
        output.succeeded() && output.out.contains("Backed up"),
        "{output:?}"
    );
}

#[test]
#[ignore = "needs Helm"]
fn maxmemory_leaves_room_below_the_limit() {
    let chart = Chart::find();
    for (request, limit, mebibytes) in [
        ("3Gi", "3Gi", Some(2048)),
        ("null", "1.5Gi", Some(1024)),
        ("300Mi", "314572800", Some(100)),
        ("128Mi", "128Mi", Some(16)),
        ("1G", "2G", None),
        ("1Gi", "null", None),
    ] {
        let values = format!("resources.requests.memory={request},resources.limits.memory={limit}");
        let manifest = chart.render(&values);
        let pod = &manifest.one("StatefulSet")["spec"]["template"]["spec"];
        let mut variables = pod["containers"][0]["env"].as_array().into_iter().flatten();
        let variable = variables.find(|it| it["name"] == "ALMANDINE_MAXMEMORY");
        let variable = variable.expect("the variable");
        match mebibytes {
            Some(size) => assert_eq!(variable["value"], u64::to_string(&(size << 20)), "{values}"),
            None => assert_eq!(
                variable["valueFrom"]["resourceFieldRef"]["resource"],
                "requests.memory"
            ),
        }
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_first_hook_checks_the_parameters_without_their_files() {
    let chart = Chart::find();
    let check = |values: &str| {
        let manifest = chart.render(&format!("{OPTIONS},config.aclfile=/acl/users,{values}"));
        let job = manifest.named("Job", "almandine-check").expect("the Job");
        let args = args_of(&job["spec"]["template"]);
        Tool::almandine().args(args).run(b"")
    };
    for mode in MODES {
        check(&format!("mode={mode}")).success();
    }
    let output = check("config.maxmemory-policy=lru");
    assert!(
        !output.succeeded() && output.err.contains("allkeys-lru"),
        "{output:?}"
    );
}

#[test]
#[ignore = "needs Helm"]
fn the_first_hook_refuses_to_lower_maxmemory_below_the_data() {
    let (chart, node) = (Chart::find(), TestNode::start_with(&[]));
    let containers = |values: &str| {
        let manifest = chart.render(&format!(
            "mode=standalone,resources.requests.memory=216Mi,resources.limits.memory=216Mi,{values}"
        ));
        let job = manifest.named("Job", "almandine-check").expect("the Job");
        job["spec"]["template"]["spec"]["containers"].clone()
    };
    assert!(containers("config.maxmemory=16mb")[1].is_null());
    let (args, address) = (
        &containers("hooks.check=true")[1]["args"],
        node.address().to_string(),
    );
    let check = || {
        let words = [0, 1].map(|at| args[at].as_str().expect("an argument"));
        Tool::almandine()
            .args(words)
            .args(["--node", &address])
            .run(b"")
    };
    let send = |line: &[u8]| {
        Tool::almandine()
            .args(["cli", "-n", &address])
            .run(line)
            .success()
    };
    assert!(check().success().contains("loses no room"));
    send(b"SETRANGE large 20000000 x");
    let output = check();
    assert!(
        !output.succeeded() && output.err.contains("config.maxmemory"),
        "{output:?}"
    );
    send(b"CONFIG SET maxmemory 16mb");
    assert!(check().success().contains("loses no room"));
    send(b"CONFIG SET maxmemory 0 requirepass other");
    let output = check();
    assert!(
        !output.succeeded() && output.err.contains("no node could be checked"),
        "{output:?}"
    );
    let passes = |flags: &[&str]| {
        let words = ["status", "--fits=16mb", "--node", &address];
        Tool::almandine()
            .args(words)
            .args(flags)
            .run(b"")
            .succeeded()
    };
    assert!(passes(&["--previous-maxmemory=16mb"]));
    assert!(!passes(&["--previous-maxmemory=16mb", "--require-reply"]));
    assert!(!passes(&["--previous-maxmemory=17mb"]) && !passes(&["--previous-maxmemory=0"]));
    assert!(!passes(&["--cacert=missing.crt"]));
    drop(node);
    assert!(passes(&[]) && !passes(&["--require-reply"]));
}

/// DNS may still have the addresses of an uninstalled release, where a connection times out.
#[test]
#[ignore = "needs Helm"]
fn an_installation_checks_the_parameters_and_contacts_no_node() {
    let manifest = Chart::find().render("mode=group");
    let is_first = |job: &&Value| {
        let events = job["metadata"]["annotations"]["helm.sh/hook"].as_str();
        events.is_some_and(|it| it.contains("pre-install"))
    };
    let jobs: Vec<&Value> = manifest.all("Job").filter(is_first).collect();
    let [job] = jobs[..] else {
        panic!("expected one Job: {jobs:?}");
    };
    let pod = &job["spec"]["template"];
    assert_eq!(args_of(pod).next(), Some("check"));
    assert!(!pod.to_string().contains("--node"), "{pod}");
}

#[test]
#[ignore = "needs Helm"]
fn without_lookup_the_first_hook_reads_the_maxmemory_of_the_previous_sync() {
    let manifest =
        Chart::find().render("resources.requests.memory=1Gi,resources.limits.memory=2Gi");
    let job = manifest.named("Job", "almandine-check").expect("the Job");
    let variable = &job["spec"]["template"]["spec"]["containers"][1]["env"][1];
    assert_eq!(variable["name"], "ALMANDINECLI_PREVIOUS_MAXMEMORY");
    let reference = &variable["valueFrom"]["configMapKeyRef"];
    let [name, key] = ["name", "key"].map(|it| reference[it].as_str().expect("a name"));
    let record = manifest.named("ConfigMap", name).expect("the ConfigMap");
    assert_eq!(record["data"][key], "1073741824");
    assert!(
        record["metadata"]["annotations"].is_null(),
        "a hook would be applied before the Job"
    );
}

#[test]
#[ignore = "needs Helm"]
fn the_chart_adapts_to_openshift_and_argo_cd() {
    let chart = Chart::find();
    let render = |flags: &[&str]| {
        chart
            .helm(&[&["template", "--set", OPTIONS], flags].concat())
            .success()
    };
    let openshift = "--api-versions=security.openshift.io/v1";
    assert!(!render(&[openshift]).contains("65532"));
    assert!(render(&[openshift, "--set=podSecurityContext.fsGroup=7"]).contains("fsGroup: 7"));
    let plain = render(&[openshift, "--set=openShift=false"]);
    assert!(plain.contains("runAsUser: 65532") && plain.contains("kind: PersistentVolumeClaim"));
    assert!(plain.contains("mountPath: /ca"));
}

fn run_release(values: &str, steps: &[Step]) {
    let plan = Plan {
        values: values.to_owned(),
        dns_ttl: Duration::from_secs(2),
        steps: steps.to_vec(),
    };
    match run_plan(&plan, &|line| eprintln!("{values}: {line}")) {
        Ok(report) => eprintln!("{values}: {report}"),
        Err(reason) => panic!("{reason}"),
    }
}

/// The second scale-up reuses the volume of a removed member.
#[test]
#[ignore = "needs root, Helm and HAProxy"]
fn a_group_keeps_its_writes_through_restarts_and_scaling() {
    run_release(
        "mode=group",
        &[
            Step::RollingUpdate,
            Step::Scale("group.replicas=4"),
            Step::Rollback,
            Step::StopWhileDegraded,
            Step::RestartWhileDegraded,
            Step::Scale("group.replicas=3"),
            Step::Outage,
        ],
    );
}

/// The scale-down follows the restarts at once, while DNS still returns old addresses. The rollback reuses volumes.
#[test]
#[ignore = "needs root, Helm and HAProxy"]
fn a_cluster_keeps_its_writes_through_restarts_and_scaling() {
    run_release(
        "mode=cluster,cluster.shards=2,cluster.replicas=1,failureDomain=host",
        &[
            Step::Scale("cluster.shards=3"),
            Step::RollingUpdate,
            Step::Scale("cluster.shards=1,cluster.replicas=2"),
            Step::Rollback,
            Step::Outage,
        ],
    );
}

#[test]
#[ignore = "needs root, Helm and HAProxy"]
fn standalone_node_keeps_its_writes_through_restarts() {
    run_release("mode=standalone", &[Step::RollingUpdate, Step::Outage]);
}

#[test]
#[ignore = "needs root, Helm and HAProxy"]
fn pods_and_hooks_work_with_mutual_tls() {
    let tls = "tls.existingSecret=tls,tls.requireClientCertificates=true";
    for mode in [
        "mode=group",
        "mode=cluster,cluster.shards=1,cluster.replicas=2",
    ] {
        run_release(&format!("{mode},{tls}"), &[Step::StopWhileDegraded]);
    }
}
