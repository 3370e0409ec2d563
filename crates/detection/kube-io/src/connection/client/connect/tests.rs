use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::sleep;

use super::*;

const SILENT: Result<u64, u64> = Ok(3_600_000);

/// Races attempts that succeed or fail after these milliseconds. Returns the index of the attempt that
/// decided, how many were made, and the virtual time that passed.
async fn race(
    race: Race,
    attempts: &'static [Result<u64, u64>],
) -> (Result<usize, usize>, usize, Duration) {
    let made = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&made);
    let connector = tower::service_fn(move |_: Uri| {
        let index = counter.fetch_add(1, Ordering::SeqCst);
        async move {
            let (Ok(millis) | Err(millis)) = attempts[index];
            sleep(Duration::from_millis(millis)).await;
            attempts[index].map(|_| index).map_err(|_| index)
        }
    });
    let began = Instant::now();
    let result = Racing(connector, race).oneshot(Uri::default()).await;
    (result, made.load(Ordering::SeqCst), began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_prompt_server_gets_one_attempt() {
    let (result, made, _) = race(TCP_RACE, &[Ok(50)]).await;
    assert_eq!((result, made), (Ok(0), 1));
}

#[tokio::test(start_paused = true)]
async fn attempts_that_reach_a_dead_server_are_overtaken() {
    assert_eq!(
        race(TCP_RACE, &[SILENT, SILENT, Ok(0)]).await,
        (Ok(2), 3, 2 * TCP_RACE.gap)
    );
}

#[tokio::test(start_paused = true)]
async fn the_first_attempt_at_a_slow_server_is_not_given_up() {
    let (result, made, _) = race(TCP_RACE, &[Ok(4_000); 6]).await;
    assert_eq!((result, made), (Ok(0), 6));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_starts_the_next_attempt_at_once() {
    assert_eq!(
        race(TCP_RACE, &[Err(0), Ok(0)]).await,
        (Ok(1), 2, Duration::ZERO)
    );
    assert_eq!(
        race(TCP_RACE, &[Err(0); 6]).await,
        (Err(5), 6, Duration::ZERO)
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_handshake_is_not_repeated_and_ends_no_other() {
    assert_eq!(race(TLS_RACE, &[Err(0)]).await, (Err(0), 1, Duration::ZERO));
    let (result, ..) = race(TLS_RACE, &[Ok(1_000), Err(0), Err(0), Err(0)]).await;
    assert_eq!(result, Ok(0));
}
