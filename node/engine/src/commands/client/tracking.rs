//! CLIENT TRACKING and related subcommands; see [`crate::registries::tracking`].

use almandine_catalog::{Args, CommandError};
use almandine_protocol::Reply;

use crate::clients::session::TrackingMode;
use crate::commands::{CommandResult, NodeCall};
use crate::registries::tracking::{Options, Tracker};

/// The modes of CLIENT TRACKING.
#[derive(Debug, Default)]
struct Modes<'a> {
    redirect: Option<u64>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    prefixes: Vec<&'a [u8]>,
}

pub(in crate::commands) fn tracking(call: &mut NodeCall<'_>) -> CommandResult {
    let modes = parse(call)?;
    let id = call.session.id();
    if call.args.is(2, "on") {
        modes.check(call.session.tracking, call.registries.tracking.get(id))?;
        call.session.tracking = modes.next_state(call.session.tracking);
        // Start recording modified keys now. Recording is off if this batch of pipelined requests started with no
        // client watching or tracking keys, and its later writes would then send no invalidations.
        call.changes.watched = true;
        let options = Options {
            redirect: modes.redirect,
            broadcast: modes.broadcast,
            no_loop: modes.no_loop,
            prefixes: modes
                .prefixes
                .iter()
                .map(|prefix| prefix.to_vec())
                .collect(),
        };
        call.registries
            .tracking
            .enable(&call.session.client, options);
    } else if call.args.is(2, "off") {
        call.session.tracking = TrackingMode::Off;
        call.registries.tracking.disable(id);
    } else {
        return Err(CommandError::SYNTAX);
    }
    call.reply.ok();
    Ok(())
}

fn parse<'a>(call: &NodeCall<'a>) -> Result<Modes<'a>, CommandError> {
    let (args, mut modes, mut i): (Args<'a>, _, _) = (call.args, Modes::default(), 3);
    while i < args.len() {
        match args.get(i + 1) {
            Some(_) if args.is(i, "redirect") => {
                if modes.redirect.is_some() {
                    return Err(CommandError::new(
                        "ERR A client can only redirect to a single other client",
                    ));
                }
                let id = u64::try_from(args.integer(i + 1)?).ok();
                modes.redirect = id.filter(|id| call.services.clients().get(*id).is_some());
                if modes.redirect.is_none() {
                    return Err(CommandError::new(
                        "ERR The client ID you want redirect to does not exist",
                    ));
                }
                i += 1;
            }
            Some(prefix) if args.is(i, "prefix") => {
                modes.prefixes.push(prefix);
                i += 1;
            }
            _ if args.is(i, "bcast") => modes.broadcast = true,
            _ if args.is(i, "optin") => modes.opt_in = true,
            _ if args.is(i, "optout") => modes.opt_out = true,
            _ if args.is(i, "noloop") => modes.no_loop = true,
            _ => return Err(CommandError::SYNTAX),
        }
        i += 1;
    }
    Ok(modes)
}

impl Modes<'_> {
    /// Checks that the modes are compatible with each other and with the client's current mode.
    fn check(&self, current: TrackingMode, tracker: Option<&Tracker>) -> Result<(), CommandError> {
        let reject = |text| Err(CommandError::new(text));
        if !self.broadcast && !self.prefixes.is_empty() {
            return reject("ERR PREFIX option requires BCAST mode to be enabled");
        }
        if tracker.is_some_and(|tracker| tracker.broadcast != self.broadcast) {
            return reject(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling \
                 it with a different mode.",
            );
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return reject("ERR OPTIN and OPTOUT are not compatible with BCAST");
        }
        if self.opt_in && self.opt_out {
            return reject("ERR You can't specify both OPTIN mode and OPTOUT mode");
        }
        let switches = (self.opt_in && matches!(current, TrackingMode::OptOut(_)))
            || (self.opt_out && matches!(current, TrackingMode::OptIn(_)));
        if switches {
            return reject(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling \
                 it with a different mode.",
            );
        }
        self.check_prefixes(tracker)
    }

    fn check_prefixes(&self, tracker: Option<&Tracker>) -> Result<(), CommandError> {
        let overlap = |one: &[u8], other: &[u8], kind: &str| {
            if !one.starts_with(other) && !other.starts_with(one) {
                return Ok(());
            }
            let both = [
                one,
                b"' overlaps with ",
                kind.as_bytes(),
                b" prefix '",
                other,
            ];
            Err(CommandError::quoting(
                "ERR Prefix '",
                &both.concat(),
                "'. Prefixes for a single client must not overlap.",
            ))
        };
        let existing = tracker
            .into_iter()
            .flat_map(|it| &it.prefixes)
            .map(Vec::as_slice);
        let Some(first) = self.first_overlapping(existing.clone()) else {
            return Ok(());
        };
        let one = self.prefixes[first];
        for other in existing {
            overlap(one, other, "an existing")?;
        }
        for other in &self.prefixes[first + 1..] {
            overlap(one, other, "another provided")?;
        }
        Ok(())
    }

    /// Returns the index of the first provided prefix that overlaps with another one, provided or existing.
    fn first_overlapping<'e>(&self, existing: impl Iterator<Item = &'e [u8]>) -> Option<usize> {
        let provided = self.prefixes.iter().enumerate();
        let mut all = Vec::from_iter(provided.map(|(at, prefix)| (*prefix, Some(at))));
        for prefix in existing {
            all.push((prefix, None));
        }
        // In this order, each prefix is followed by those that start with it.
        all.sort();
        let (mut rest, mut overlapping) = (all.as_slice(), Vec::new());
        while let Some((shortest, _)) = rest.first() {
            let count = rest
                .iter()
                .take_while(|(it, _)| it.starts_with(shortest))
                .count();
            if count > 1 {
                overlapping.extend(rest[..count].iter().filter_map(|(_, at)| *at));
            }
            rest = &rest[count..];
        }
        overlapping.into_iter().min()
    }

    /// Returns the session's new tracking state. A pending CLIENT CACHING is kept if the mode is unchanged.
    fn next_state(&self, current: TrackingMode) -> TrackingMode {
        match current {
            _ if self.broadcast => TrackingMode::Broadcast,
            TrackingMode::OptIn(caching_set) if self.opt_in => TrackingMode::OptIn(caching_set),
            TrackingMode::OptOut(caching_set) if self.opt_out => TrackingMode::OptOut(caching_set),
            _ if self.opt_in => TrackingMode::OptIn(false),
            _ if self.opt_out => TrackingMode::OptOut(false),
            _ => TrackingMode::Reads,
        }
    }
}

pub(in crate::commands) fn caching(call: &mut NodeCall<'_>) -> CommandResult {
    let (yes, no) = (call.args.is(2, "yes"), call.args.is(2, "no"));
    match &mut call.session.tracking {
        TrackingMode::Off => Err(CommandError::new(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        )),
        TrackingMode::OptIn(caching_set) if yes => {
            *caching_set = true;
            Ok(())
        }
        TrackingMode::OptOut(caching_set) if no => {
            *caching_set = true;
            Ok(())
        }
        _ if yes => Err(CommandError::new(
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        )),
        _ if no => Err(CommandError::new(
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        )),
        _ => Err(CommandError::SYNTAX),
    }?;
    call.reply.ok();
    Ok(())
}

pub(in crate::commands) fn getredir(call: &mut NodeCall<'_>) -> CommandResult {
    call.reply.integer(redirection(call));
    Ok(())
}

/// Returns the redirect target's ID, 0 if there is no redirect, or -1 if tracking is off.
fn redirection(call: &NodeCall<'_>) -> i64 {
    let tracker = call.registries.tracking.get(call.session.id());
    tracker.map_or(-1, |tracker| tracker.redirect.unwrap_or(0) as i64)
}

pub(in crate::commands) fn trackinginfo(call: &mut NodeCall<'_>) -> CommandResult {
    let redirect = redirection(call);
    let tracker = call.registries.tracking.get(call.session.id());
    let mode = call.session.tracking;
    let mut flags = vec![if tracker.is_some() { "on" } else { "off" }];
    flags.extend(match mode {
        TrackingMode::Off | TrackingMode::Reads => [].as_slice(),
        TrackingMode::Broadcast => &["bcast"],
        TrackingMode::OptIn(false) => &["optin"],
        TrackingMode::OptIn(true) => &["optin", "caching-yes"],
        TrackingMode::OptOut(false) => &["optout"],
        TrackingMode::OptOut(true) => &["optout", "caching-no"],
    });
    if tracker.is_some_and(|tracker| tracker.no_loop) {
        flags.push("noloop");
    }
    if tracker.is_some_and(|tracker| tracker.is_redirect_broken) {
        flags.push("broken_redirect");
    }
    let reply: &mut Reply<'_> = &mut call.reply;
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    for flag in flags {
        reply.bulk(flag.as_bytes());
    }
    reply.bulk(b"redirect");
    reply.integer(redirect);
    reply.bulk(b"prefixes");
    reply.array(tracker.map_or(0, |tracker| tracker.prefixes.len()));
    for prefix in tracker.iter().flat_map(|tracker| &tracker.prefixes) {
        reply.bulk(prefix);
    }
    Ok(())
}
