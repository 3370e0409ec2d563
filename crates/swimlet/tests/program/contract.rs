//! The Kubernetes client's slowest contract tests, against the fake API server. They use little CPU, so they
//! can wait while the demos run.

#[path = "../../../cluster/tests/contract/long_waits.rs"]
mod long_waits;
#[expect(dead_code, reason = "the other contract tests use the rest")]
#[path = "../../../cluster/tests/contract/server.rs"]
mod server;
#[expect(dead_code, reason = "the other contract tests use the rest")]
#[path = "../../../cluster/tests/contract/support.rs"]
mod support;

macro_rules! tests {
    ($($case:ident,)+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $case() {
            long_waits::$case(server::Server::standin().await).await;
        }
    )+};
}

tests! {
    a_rotated_token_file_is_reloaded,
    a_black_holed_connection_ends_leadership_and_makes_the_cache_stale,
    a_watch_from_a_future_version_causes_a_relist,
    an_alive_verdict_delays_the_marking_of_pods,
    html_responses_end_leadership_and_writes_until_the_server_recovers,
}
