//! Configuration files: parsing, rewriting and parsing again must give the same parameters.
#![no_main]

mod memory;

use almandine_catalog::params::layers::Layers;
use almandine_catalog::params::rewrite::{Accounts, RewriteScope, rewritten};
use almandine_catalog::params::text::decoded;
use almandine_catalog::params::{Params, Support, TABLE, conf};
use libfuzzer_sys::fuzz_target;

/// Commands that `rename-command` may name.
fn command(name: &[u8]) -> Option<&'static str> {
    ["get", "config"]
        .into_iter()
        .find(|known| known.as_bytes() == name)
}

fn read(text: &[u8]) -> Option<Params> {
    let directives = conf::directives(text).ok()?;
    // An include could read any file on the host.
    if directives
        .iter()
        .any(|directive| directive.name.eq_ignore_ascii_case(b"include"))
    {
        return None;
    }
    let mut layers = Layers::new(command);
    layers.directives(directives).ok()?;
    Some(layers.finish().ok()?.0)
}

fuzz_target!(|text: &[u8]| {
    let Some(params) = memory::bounded(text.len(), || read(text)) else {
        return;
    };
    let text = decoded(text).expect("the text has already been parsed");
    // Apply CONFIG REWRITE, without ACL users, and parse the result.
    let again = read(&rewritten(
        &text,
        &params,
        &Accounts::NONE,
        RewriteScope::Changed,
    ))
    .expect("a rewritten file parses");
    for param in TABLE.iter().filter(|param| param.support == Support::Works) {
        assert_eq!(
            params.get(param.name),
            again.get(param.name),
            "{}",
            param.name
        );
    }
});
