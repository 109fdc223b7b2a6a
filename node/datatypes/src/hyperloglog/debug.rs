//! PFDEBUG: inspects and converts the encoding of a HyperLogLog.

use almandine_catalog::CommandError;
use almandine_storage::types::hyperloglog::{self, Encoding, Registers, Run};

use super::{corrupt, make_raw, read};
use crate::{Call, CommandResult};

pub(super) fn pfdebug(call: &mut Call<'_>) -> CommandResult {
    let (args, key) = (call.args, call.args.at(2));
    if args.is(1, "simd") {
        return simd(call);
    }
    let bytes =
        read(call.keys, key)?.ok_or(CommandError::new("ERR The specified key does not exist"))?;
    let bytes = &bytes.to_vec();
    make_raw(call.keys, key)?;
    if args.is(1, "getreg") {
        let mut registers = Registers::default();
        registers.merge(bytes).map_err(corrupt)?;
        make_dense(call, key)?;
        call.reply.array(registers.values().len());
        for value in registers.values() {
            call.reply.integer(i64::from(*value));
        }
    } else if args.is(1, "decode") {
        let text = decode(bytes)?;
        call.reply.bulk(text.as_bytes());
    } else if args.is(1, "encoding") {
        call.reply.simple(match hyperloglog::encoding(bytes) {
            Some(Encoding::Sparse) => "sparse",
            _ => "dense",
        });
    } else if args.is(1, "todense") {
        let was_sparse = make_dense(call, key)?;
        call.reply.integer(i64::from(was_sparse));
    } else {
        return Err(CommandError::quoting(
            "ERR Unknown PFDEBUG subcommand '",
            args.at(1),
            "'",
        ));
    }
    Ok(())
}

/// Accepts PFDEBUG SIMD for compatibility. There is only one implementation, which the compiler vectorises.
fn simd(call: &mut Call<'_>) -> CommandResult {
    if call.args.is(2, "on") {
        call.reply.simple("enabled");
    } else if call.args.is(2, "off") {
        call.reply.simple("disabled");
    } else {
        return Err(CommandError::new("ERR Argument must be ON or OFF"));
    }
    Ok(())
}

/// Converts to the dense encoding. The change is propagated, but triggers no notifications because the contents are the
/// same.
fn make_dense(call: &mut Call<'_>, key: &[u8]) -> Result<bool, CommandError> {
    let was_sparse = call
        .keys
        .edit_string(key, hyperloglog::make_dense, |_| false)?
        .map_err(corrupt)?;
    call.changes.dirty += u64::from(was_sparse);
    Ok(was_sparse)
}

fn decode(bytes: &[u8]) -> Result<String, CommandError> {
    if hyperloglog::encoding(bytes) != Some(Encoding::Sparse) {
        return Err(CommandError::new("ERR HLL encoding is not sparse"));
    }
    let runs = hyperloglog::runs(bytes).map_err(corrupt)?;
    let words: Vec<String> = runs
        .map(|run| match run {
            Run::Zeros(length) => format!("z:{length}"),
            Run::ManyZeros(length) => format!("Z:{length}"),
            Run::Values(value, length) => format!("v:{value},{length}"),
        })
        .collect();
    Ok(words.join(" "))
}
