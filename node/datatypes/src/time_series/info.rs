//! TS.INFO.

use almandine_protocol::{Reply, Version};
use almandine_storage::TimeSeries;
use almandine_storage::types::time_series::{Chunk, Rule, TIME_MAX};

use super::options::encoding_name;
use super::{existing, links, write_labels};
use crate::{Call, CommandResult};

pub(super) fn info(call: &mut Call<'_>) -> CommandResult {
    if call.args.len() > 3 {
        return Err(call.command.wrong_arity());
    }
    let key = call.args.at(1);
    let source = links::live_source(call, key);
    let rules = links::live_rules(call, key);
    let series = existing(call.keys.get_as::<TimeSeries>(key))?;
    let settings = series.settings();
    let is_debug = call.args.is(2, "debug");
    let reply = &mut call.reply;
    reply.map(if is_debug { 16 } else { 14 });
    let first = series.range(0, TIME_MAX).next().unwrap_or_default();
    // Redis gives an empty series one chunk.
    let chunk_count = series.chunks().len().max(1);
    for (name, number) in [
        ("totalSamples", series.retained_count() as u64),
        ("memoryUsage", series.memory(0) as u64),
        ("firstTimestamp", first.time),
        ("lastTimestamp", series.last().unwrap_or_default().time),
        ("retentionTime", settings.retention),
        ("chunkCount", chunk_count as u64),
        ("chunkSize", settings.chunk_size.into()),
    ] {
        reply.simple(name);
        reply.integer(number.cast_signed());
    }
    reply.simple("chunkType");
    reply.simple(encoding_name(settings));
    reply.simple("duplicatePolicy");
    reply.simple(
        settings
            .policy
            .unwrap_or(call.params.ts_duplicate_policy)
            .name(),
    );
    reply.simple("labels");
    write_labels(reply, series.label_set());
    reply.simple("sourceKey");
    match source {
        Some(source) => reply.bulk(&source),
        None => reply.null(),
    }
    reply.simple("rules");
    write_rules(reply, &rules);
    reply.simple("ignoreMaxTimeDiff");
    reply.integer(settings.ignored_time.cast_signed());
    reply.simple("ignoreMaxValDiff");
    reply.double(settings.ignored_value);
    if is_debug {
        reply.simple("keySelfName");
        reply.bulk(key);
        reply.simple("Chunks");
        reply.array(chunk_count);
        let mut chunks = series.chunks();
        (0..chunk_count).for_each(|_| write_chunk(reply, chunks.next()));
    }
    Ok(())
}

fn write_rules(reply: &mut Reply<'_>, rules: &[Rule]) {
    let is_map = reply.version() == Version::Resp3;
    if is_map {
        reply.map(rules.len());
    } else {
        reply.array(rules.len());
    }
    for rule in rules {
        if is_map {
            reply.bulk(&rule.destination);
            reply.array(3);
        } else {
            reply.array(4);
            reply.bulk(&rule.destination);
        }
        reply.integer(rule.buckets.duration.cast_signed());
        reply.simple(&rule.aggregation().name().to_ascii_uppercase());
        reply.integer(rule.buckets.alignment.cast_signed());
    }
}

fn write_chunk(reply: &mut Reply<'_>, chunk: Option<&Chunk>) {
    let count = chunk.map_or(0, Chunk::sample_count);
    let size = chunk.map_or(0, Chunk::memory);
    reply.map(5);
    reply.simple("startTimestamp");
    reply.integer(chunk.map_or(-1, |chunk| chunk.first_time().cast_signed()));
    reply.simple("endTimestamp");
    reply.integer(chunk.map_or(-1, |chunk| chunk.last_time().cast_signed()));
    reply.simple("samples");
    reply.length(count);
    reply.simple("size");
    reply.length(size);
    reply.simple("bytesPerSample");
    reply.double(size as f64 / count.max(1) as f64);
}
