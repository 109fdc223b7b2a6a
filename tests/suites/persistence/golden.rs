//! The captured data directories that take too long for `quick/golden.rs`.

use almandine_tests::golden::resume;

#[test]
fn clusters_across_regions_resume() {
    resume::scenario("regions");
}

#[test]
fn groups_with_a_stale_replica_resume() {
    resume::scenario("stale");
}

#[test]
fn standalone_nodes_keep_their_database_limits() {
    resume::scenario("limits");
}

#[test]
fn clusters_keep_their_whole_databases_and_limits() {
    resume::scenario("cluster-limits");
}

#[test]
fn standby_sites_resume_and_can_be_promoted() {
    resume::scenario("standby");
}

#[test]
fn unfinished_slot_migrations_complete() {
    resume::scenario("migrating");
}

#[test]
fn clusters_with_client_addresses_resume() {
    resume::scenario("client-addresses");
}

#[test]
fn clusters_keep_their_search_options_and_large_settings() {
    resume::scenario("search-options");
}

#[test]
fn clusters_keep_their_indexes_in_further_languages() {
    resume::scenario("search-languages");
}
