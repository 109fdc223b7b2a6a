//! The Helm chart on a real kube-apiserver, without pods: what the server accepts and stores, and what revisions change.

use almandine_tests::pods::{ApiServer, Chart};
use almandine_tests::process::Tool;
use serde_json::Value;

use super::kubernetes::{EXTERNAL, MODES, OPTIONS};

/// A stand-in for the Prometheus Operator's definition, without its schema.
const SERVICE_MONITOR_CRD: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: servicemonitors.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: ServiceMonitor, plural: servicemonitors}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

#[test]
#[ignore = "needs Helm and Kubernetes"]
fn api_server_accepts_the_chart_and_unsafe_upgrades_are_refused() {
    let (chart, server) = (Chart::find(), ApiServer::start());
    server.kubectl("create -f -", SERVICE_MONITOR_CRD).success();
    // A violation of the policy is then a warning on stderr, which fails the test.
    let restrict = "label namespace default pod-security.kubernetes.io/warn=restricted";
    server.kubectl(restrict, "").success();

    let upgrade = |values: &str| {
        let config = server.kubeconfig_flag();
        chart.helm(&[
            "upgrade",
            "--install",
            "almandine",
            "--no-hooks",
            "--set=auth.existingSecret=auth",
            &config,
            "--set",
            values,
        ])
    };
    upgrade("group.replicas=4").success();
    for (values, reason) in [
        ("mode=cluster", "cannot change"),
        ("tls.existingSecret=tls", "cannot change"),
        ("group.replicas=2,image.tag=next", "separate upgrade"),
    ] {
        let error = upgrade(values).err;
        assert!(error.contains(reason), "{values}: {error}");
    }
    upgrade("group.replicas=2").success();

    server
        .kubectl("wait --for=condition=Established crd --all", "")
        .success();
    let values = format!("{EXTERNAL},{OPTIONS},backup.follow=true");
    let mut objects = chart.helm(&["template", "--set", &values]).success();
    for mode in MODES {
        for values in [format!("mode={mode}"), format!("mode={mode},{OPTIONS}")] {
            objects += &chart.helm(&["template", "--set", &values]).success();
        }
    }
    server
        .kubectl("create --dry-run=server --validate=strict -f -", &objects)
        .success();
}

#[test]
#[ignore = "needs Helm and Kubernetes"]
fn an_installed_cluster_keeps_its_replicas_and_a_new_one_gets_two() {
    let (chart, server) = (Chart::find(), ApiServer::start());
    let pods_after = |release: &str, more: &str| {
        let values = format!("--set=mode=cluster,auth.existingSecret=auth{more}");
        let config = server.kubeconfig_flag();
        let args = ["upgrade", "--install", "--no-hooks", release];
        chart
            .helm(&[&args[..], &[&config, &values]].concat())
            .success();
        let query = format!("get statefulset {release} -o jsonpath={{.spec.replicas}}");
        server.kubectl(&query, "").success()
    };
    assert_eq!(pods_after("almandine-old", ",cluster.replicas=1"), "6");
    assert_eq!(pods_after("almandine-old", ",image.tag=next"), "6");
    assert_eq!(pods_after("almandine-new", ""), "9");
}

#[test]
#[ignore = "needs Helm and Kubernetes"]
fn no_revision_replaces_a_changed_password() {
    let (chart, server) = (Chart::find(), ApiServer::start());
    // These values have no Jobs, which could not run here.
    let upgrade = |more: &str| {
        let values = format!("--set=mode=standalone,hooks.check=false{more}");
        let config = server.kubeconfig_flag();
        chart.helm(&["upgrade", "--install", "almandine", &config, &values])
    };
    let deploy = |more: &str| upgrade(more).success();
    let helm = |line: &str| {
        let helm = Tool::named("helm").args(line.split(' '));
        helm.args([server.kubeconfig_flag()]).run(b"").success();
    };
    let secret = || -> Value {
        let data = server.kubectl("get secret almandine -o jsonpath={.data}", "");
        serde_json::from_str(&data.success()).expect("JSON")
    };

    deploy("");
    let generated = secret();
    assert!(generated["password"].is_string() && generated["cluster-secret"].is_string());
    let patch =
        r#"{"stringData":{"password":"new","cluster-secret":"new","password-accepted":"old"}}"#;
    server
        .kubectl(&format!("patch secret almandine -p {patch}"), "")
        .success();
    let mut expected = secret();
    assert_ne!(expected["password"], generated["password"]);

    deploy(",config.maxmemory-policy=allkeys-lru");
    assert_eq!(secret(), expected);
    helm("rollback almandine 1");
    assert_eq!(secret(), expected);

    deploy(",auth.metricsPasswordKey=metrics");
    expected["metrics"] = secret()["metrics"].clone();
    assert!(expected["metrics"].is_string());
    for revision in ["1", "2", "4", "1 --server-side=false"] {
        helm(&format!("rollback almandine {revision}"));
        assert_eq!(secret(), expected, "revision {revision}");
    }

    helm("uninstall almandine");
    deploy("");
    assert_eq!(secret(), expected);

    server.kubectl("delete secret almandine", "").success();
    let refusal = upgrade("").err;
    assert!(refusal.contains("which is missing"), "{refusal}");
}

/// Collects the paths at which Argo CD would find a difference between a manifest and the stored object.
fn find_differences(path: &str, wanted: &Value, stored: &Value, found: &mut Vec<String>) {
    // The server may add defaults to other objects. A reference is compared as a whole.
    let is_reference = path.ends_with("Ref");
    match wanted {
        Value::Object(fields) if !is_reference => {
            for (name, value) in fields {
                find_differences(&format!("{path}/{name}"), value, &stored[name], found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                find_differences(&format!("{path}/{index}"), item, &stored[index], found);
            }
        }
        _ if wanted != stored => found.push(format!("{path}: {wanted} is stored as {stored}")),
        _ => {}
    }
}

#[test]
#[ignore = "needs Helm and Kubernetes"]
fn the_api_server_stores_the_objects_as_the_chart_writes_them() {
    let (chart, server) = (Chart::find(), ApiServer::start());
    let options = format!("{OPTIONS},serviceMonitor.enabled=false");
    let mut differences = Vec::new();
    for values in [
        "mode=group".to_owned(),
        "mode=cluster,failureDomain=region,tier.size=1Gi".to_owned(),
        format!("{EXTERNAL},{options}"),
    ] {
        for object in chart.render(&values).objects() {
            let stored =
                server.kubectl("create --dry-run=server -o json -f -", &object.to_string());
            assert!(stored.succeeded(), "{stored:?}");
            let stored: Value = serde_json::from_str(&stored.out).expect("JSON");
            let name = format!("{} {}", object["kind"], object["metadata"]["name"]);
            find_differences(&name, object, &stored, &mut differences);
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}
