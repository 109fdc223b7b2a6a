//! The part of `protobuf-build` that the build script of `raft-proto` calls. The original runs `protoc`, which it does
//! not bundle for Apple silicon; this one parses the definitions in Rust.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Generates `$OUT_DIR/protos`.
#[derive(Debug, Default)]
pub struct Builder {
    dir: PathBuf,
}

impl Builder {
    pub fn new() -> Self {
        Builder::default()
    }

    pub fn search_dir_for_protos(&mut self, dir: &str) -> &mut Self {
        self.dir = dir.into();
        self
    }

    /// Ignored: the parser has the only import, `rustproto.proto`, built in.
    pub fn includes(&mut self, _: &[String]) -> &mut Self {
        self
    }

    /// Ignored, like [`Builder::includes`].
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// # Panics
    /// If generation fails, which fails the build.
    pub fn generate(&self) {
        let out = env::var_os("OUT_DIR").expect("Cargo runs the build script");
        self.write_to(&Path::new(&out).join("protos")).expect("the Raft messages are generated");
    }

    fn write_to(&self, out: &Path) -> io::Result<()> {
        fs::create_dir_all(out)?;
        protobuf_codegen_pure::Codegen::new().out_dir(out).include(&self.dir).input(self.dir.join("eraftpb.proto")).run()?;
        let file = out.join("eraftpb.rs");
        let code = fs::read_to_string(&file)?;
        let lines = code.lines().map(|line| strict_enum_read(line).unwrap_or_else(|| line.to_owned()));
        fs::write(file, Vec::from_iter(lines).join("\n"))?;
        fs::write(out.join("mod.rs"), "pub mod eraftpb;\n")
    }
}

/// Rewrites a line that reads an enum, so that an unknown message type is an error instead of the default type.
fn strict_enum_read(line: &str) -> Option<String> {
    let (_, arguments) = line.split_once("read_proto3_enum_with_unknown_fields_into(wire_type, is, &mut ")?;
    let (field, _) = arguments.split_once(',')?;
    Some(format!(
        "{field} = match wire_type {{
            ::protobuf::wire_format::WireTypeVarint => is.read_enum()?,
            other => return Err(::protobuf::rt::unexpected_wire_type(other)),
        }};"
    ))
}
