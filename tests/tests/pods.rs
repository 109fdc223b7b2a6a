//! The manifests in `deploy/kubernetes`: schema validation, internal consistency, and runs with local processes as
//! pods.

use almandine_tests::pods::{Manifest, Plan, folder, play};
use almandine_tests::process::Tool;
use serde_json::Value;

const SETS: [&str; 2] = ["group", "cluster"];

#[test]
fn manifests_are_valid_by_the_schemas_of_kubernetes() {
    let Some(python) = Tool::python_with("kubernetes_validate") else {
        return;
    };
    for name in SETS.into_iter().chain(["primary"]) {
        let path = folder()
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
fn what_manifests_name_is_there() {
    for name in SETS {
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
                let is_it = |known: &&Value| known["containerPort"] == port["port"];
                assert!(ports.iter().any(|known| is_it(&known)), "{name}: {port}");
            }
        }
        let governs = |service: &&Value| service["metadata"]["name"] == set["spec"]["serviceName"];
        let service = manifest.all("Service").find(governs);
        let service = service.expect("the service that gives pods their names");
        assert_eq!(service["spec"]["clusterIP"], "None");
        assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
    }
}

fn plays(manifest: &str) {
    let plan = Plan {
        manifest: manifest.to_owned(),
        rounds: 1,
    };
    match play(&plan, &|line| eprintln!("{manifest}: {line}")) {
        Ok(Some(report)) => eprintln!("{manifest}: {report}"),
        Ok(None) => {}
        Err(reason) => panic!("{reason}"),
    }
}

#[test]
fn a_group_outlives_new_addresses_of_each_pod_and_of_all() {
    plays("group");
}

#[test]
fn a_cluster_assembles_itself_and_outlives_new_addresses() {
    plays("cluster");
}
