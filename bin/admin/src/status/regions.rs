//! The table of regions.

use almandine_health::Region;

use crate::output;

pub(super) fn print(regions: &[Region]) {
    const HEADER: [&str; 7] = [
        "REGION",
        "RUNNING",
        "PRIMARIES",
        "VOTERS",
        "LAG",
        "ROUND TRIP",
        "LOSS",
    ];
    if !regions.is_empty() {
        let table = output::table(&HEADER, regions.iter().map(cells));
        output::line(format_args!("\n{table}"));
    }
}

fn cells(region: &Region) -> Vec<String> {
    let home = if region.is_home { " (home)" } else { "" };
    let round_trips = region.round_trips_ms.iter();
    let round_trips = Vec::from_iter(round_trips.map(|(name, ms)| format!("{ms} ms to {name}")));
    let round_trips = (!round_trips.is_empty()).then(|| round_trips.join(", "));
    let lag = region.lag_ms.map(|ms| format!("{ms} ms"));
    let loss = if region.is_loss_survived {
        "survived"
    } else {
        "stops writes"
    };
    vec![
        format!("{}{home}", region.name),
        format!("{} of {}", region.running, region.nodes),
        region.primaries.to_string(),
        region.voters.to_string(),
        lag.unwrap_or_else(|| "-".to_owned()),
        round_trips.unwrap_or_else(|| "-".to_owned()),
        loss.to_owned(),
    ]
}
