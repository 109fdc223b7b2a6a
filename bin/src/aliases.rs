//! What changes when the binary is called by the name of a Redis or Valkey program.

use std::env;
use std::ffi::OsString;
use std::path::Path;

use almandine_catalog::params::Params;
use almandine_catalog::params::layers::Layers;
use almandine_catalog::{REDIS_VERSION, VERSION};
use almandine_engine::acl::AclSnapshot;
use almandine_platform::process::argument_from_bytes;

/// Set by `deploy/drop-in/Containerfile`. It is not a parameter, so it avoids their prefix.
const IMAGE_VARIABLE: &str = "ALMANDINEIMAGE";
/// The images of Redis Stack and Valkey take more arguments from these.
const ARGUMENT_VARIABLES: [&str; 2] = ["REDIS_ARGS", "VALKEY_EXTRA_FLAGS"];

#[derive(PartialEq, Eq)]
pub(crate) enum Alias {
    Server,
    Client,
}

impl Alias {
    pub(crate) fn of_process() -> Option<Alias> {
        match Path::new(&env::args_os().next()?).file_stem()?.to_str()? {
            "redis-server" | "valkey-server" | "redis-stack-server" => Some(Alias::Server),
            "redis-cli" | "valkey-cli" => Some(Alias::Client),
            _ => None,
        }
    }
}

/// Returns the name and the rest of the line that `--version` prints. Scripts parse the line of `redis-server`.
pub(crate) fn version_line() -> (&'static str, String) {
    let (commit, bits) = (env!("COMMIT"), usize::BITS);
    if Alias::of_process() != Some(Alias::Server) {
        return ("almandine", format!("{VERSION} ({commit})"));
    }
    let fields = format!("v={REDIS_VERSION} sha={commit}:0 bits={bits} (Almandine {VERSION})");
    ("Redis server", fields)
}

/// A link named `redis-server` on an ordinary host changes no setting.
fn is_drop_in_server() -> bool {
    Alias::of_process() == Some(Alias::Server)
        && env::var_os(IMAGE_VARIABLE).is_some_and(|it| it == "drop-in")
}

/// Appends the arguments in the image's variables, split at whitespace as an unquoted shell variable is.
pub(crate) fn extend_arguments(args: &mut Vec<OsString>) {
    if !is_drop_in_server() {
        return;
    }
    for value in ARGUMENT_VARIABLES.iter().filter_map(env::var_os) {
        let words = value
            .as_encoded_bytes()
            .split(u8::is_ascii_whitespace)
            .filter(|it| !it.is_empty());
        let words = Vec::from_iter(words.map(|it| argument_from_bytes(it.to_vec())));
        // `sh -c 'redis-server $REDIS_ARGS'` has passed them already.
        if !words.is_empty() && !args.windows(words.len()).any(|it| it == words) {
            args.extend(words);
        }
    }
}

/// Applies the image's defaults. Call before all other layers, so that each of them overrides these.
pub(crate) fn set_defaults(layers: &mut Layers) -> Result<(), String> {
    match is_drop_in_server() {
        true => layers.change_default("protected-mode", &[b"no"]),
        false => Ok(()),
    }
}

/// Returns a warning for each port that the image's default leaves open.
pub(crate) fn warnings(params: &Params, users: &AclSnapshot) -> Vec<String> {
    if !is_drop_in_server() || params.protected_mode {
        return Vec::new();
    }
    let is_bus_open = params.runs_raft() && params.cluster_secret.is_empty() && !params.tls_cluster;
    let risks = [
        users
            .allows_anonymous()
            .then_some("other hosts can connect without a password; set requirepass"),
        is_bus_open.then_some("other hosts can join the cluster bus; set cluster-secret"),
    ];
    let risks = risks.into_iter().flatten();
    risks
        .map(|risk| format!("protected-mode is off by default in the drop-in image, so {risk}"))
        .collect()
}
