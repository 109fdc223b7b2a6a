//! The manifests in `deploy/kubernetes`: schema validation, internal consistency, and runs with local processes as
//! pods.

use almandine_tests::pods::{Manifest, Plan, deploy_dir, run_plan};
use almandine_tests::process::Tool;
use serde_json::Value;

const STATEFUL_SETS: [&str; 2] = ["group", "cluster"];

#[test]
fn manifests_are_valid_by_the_schemas_of_kubernetes() {
    let Some(python) = Tool::python_with("kubernetes_validate") else {
        return;
    };
    for name in STATEFUL_SETS.into_iter().chain(["primary"]) {
        let path = deploy_dir()
            .join("kubernetes")
            .join(name)
            .with_extension("yaml");
        let args = ["-m", "kubernetes_validate", "--strict", "--quiet"];
        let run = python.clone().args(args).args([path]).run(b"");
        let is_valid = run.status.is_some_and(|status| status.success());
        assert!(is_valid, "{name}: {}{}", run.out, run.err);
    }
}

/// The services, disruption budget and StatefulSet must agree on labels and ports, which no schema checks.
#[test]
fn selectors_and_ports_are_consistent() {
    for name in STATEFUL_SETS {
        let Some(manifest) = Manifest::read(name) else {
            return;
        };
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
                let is_same_port = |known: &&Value| known["containerPort"] == port["port"];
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

fn run_manifest(manifest: &str) {
    let plan = Plan {
        manifest: manifest.to_owned(),
        rounds: 1,
    };
    match run_plan(&plan, &|line| eprintln!("{manifest}: {line}")) {
        Ok(Some(report)) => eprintln!("{manifest}: {report}"),
        Ok(None) => {}
        Err(reason) => panic!("{reason}"),
    }
}

#[test]
fn group_survives_pod_address_changes() {
    run_manifest("group");
}

#[test]
fn cluster_forms_and_survives_pod_address_changes() {
    run_manifest("cluster");
}
