//! Renders the Helm chart, and parses its output and `deploy/Containerfile`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::process::{Output, Tool};

/// A Python script that converts YAML on stdin to a JSON array with one element per document.
const TO_JSON: &str =
    "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.stdin)), sys.stdout)";

/// The Kubernetes objects of a release.
#[derive(Debug)]
pub struct Manifest(Vec<Value>);

/// The container image's startup configuration.
#[derive(Debug)]
pub(super) struct Image {
    /// The program, and its first arguments.
    pub(super) entrypoint: Vec<String>,
    pub(super) workdir: String,
    pub(super) env: BTreeMap<String, String>,
}

/// Returns the path of the `deploy` directory.
pub fn deploy_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

/// The chart in `deploy/helm`.
#[derive(Debug)]
pub struct Chart {
    helm: Tool,
    python: Tool,
}

impl Chart {
    /// # Panics
    /// Without Helm or Python's `yaml` module.
    pub fn find() -> Chart {
        Chart {
            helm: Tool::named("helm"),
            python: Tool::python_with("yaml"),
        }
    }

    /// Runs Helm with `args` and the chart's path. It has no access to Kubernetes unless `args` has a `--kubeconfig`.
    pub fn helm(&self, args: &[&str]) -> Output {
        let helm = self
            .helm
            .clone()
            .args(["--kubeconfig=/dev/null"])
            .args(args);
        helm.args([deploy_dir().join("helm/almandine")]).run(b"")
    }

    /// Renders the release `almandine`, including its hooks. `values` has the syntax of `--set`.
    ///
    /// # Panics
    /// If the chart rejects the values.
    pub fn render(&self, values: &str) -> Manifest {
        let yaml = self
            .helm(&["template", "almandine", "--set", values])
            .success();
        let json = self
            .python
            .clone()
            .args(["-c", TO_JSON])
            .run(yaml.as_bytes())
            .success();
        let objects = serde_json::from_str(&json).expect("Python writes JSON");
        Manifest(objects)
    }
}

impl Manifest {
    /// Returns the object with this kind and name.
    pub fn named(&self, kind: &str, name: &str) -> Option<&Value> {
        self.0
            .iter()
            .find(|object| object["kind"] == kind && object["metadata"]["name"] == name)
    }

    /// All objects.
    pub fn objects(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(|object| !object.is_null())
    }

    /// All objects of a kind.
    pub fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        let has_kind = move |object: &&Value| object["kind"] == kind;
        self.0.iter().filter(has_kind)
    }

    /// Returns the only object of a kind.
    ///
    /// # Panics
    /// Unless there is exactly one.
    pub fn one(&self, kind: &str) -> &Value {
        let mut all = self.all(kind);
        let one = all.next().unwrap_or_else(|| panic!("there is no {kind}"));
        assert!(all.next().is_none(), "there are several of kind {kind}");
        one
    }
}

impl Image {
    /// Parses the last stage of `deploy/Containerfile`.
    ///
    /// # Panics
    /// Unless it has one WORKDIR and one exec-form ENTRYPOINT.
    pub(super) fn read() -> Image {
        let path = deploy_dir().join("Containerfile");
        let text = std::fs::read_to_string(&path).expect("read the Containerfile");
        let last = text
            .rsplit("\nFROM ")
            .next()
            .expect("Containerfile has a stage");
        let values_of = |instruction: &str| {
            let lines = last
                .lines()
                .filter_map(|line| line.strip_prefix(instruction));
            lines.map(str::trim).collect::<Vec<_>>()
        };
        let one = |instruction: &str| {
            let all = values_of(instruction);
            assert_eq!(all.len(), 1, "{instruction}: {all:?}");
            all[0].to_owned()
        };
        let env = values_of("ENV ")
            .into_iter()
            .filter_map(|line| line.split_once('='));
        Image {
            entrypoint: serde_json::from_str(&one("ENTRYPOINT "))
                .expect("ENTRYPOINT is in exec form"),
            workdir: one("WORKDIR "),
            env: env
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        }
    }
}

/// Returns the string at a JSON pointer.
///
/// # Panics
/// If there is none.
pub(super) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    let found = object.pointer(pointer).and_then(Value::as_str);
    found.unwrap_or_else(|| panic!("no text at {pointer} of {object}"))
}

/// Returns the array at a JSON pointer, or an empty slice.
pub(super) fn list<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    let found = object.pointer(pointer).and_then(Value::as_array);
    found.map(Vec::as_slice).unwrap_or_default()
}

/// Returns the strings of the array at a JSON pointer.
///
/// # Panics
/// If it has another element.
pub(super) fn texts<'a>(object: &'a Value, pointer: &str) -> Vec<&'a str> {
    list(object, pointer)
        .iter()
        .map(|element| text(element, ""))
        .collect()
}

/// Converts a quantity such as `1536Mi` to bytes, as `resourceFieldRef` does.
///
/// # Panics
/// On an unsupported unit.
pub(super) fn bytes(quantity: &str) -> u64 {
    let units = [("Ki", 10), ("Mi", 20), ("Gi", 30)];
    let unit = units
        .iter()
        .find_map(|(unit, bits)| Some((quantity.strip_suffix(*unit)?, bits)));
    let (digits, bits) = unit.unwrap_or((quantity, &0));
    let number: u64 = digits
        .parse()
        .unwrap_or_else(|error| panic!("{quantity}: {error}"));
    number << bits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_bytes() {
        assert_eq!(["7", "3Ki", "1Gi"].map(bytes), [7, 3072, 1 << 30]);
    }
}
