//! Keeps a pause in force between the deletion of the aggregators' Lease and its replacement. A
//! release that an operator has confirmed needs no leader, and would otherwise go ahead.

use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::coordination::v1::Lease;
use swimlet_kube_io::pause_annotation;

/// Whether the last Lease that was found had a pause.
#[derive(Default)]
pub(crate) struct Pause(AtomicBool);

impl Pause {
    /// Records a read of the Lease, and returns whether swimlet is paused.
    pub(crate) fn update(&self, lease: Option<&Lease>) -> bool {
        let Some(lease) = lease else {
            return self.0.load(Ordering::Relaxed);
        };
        let is_paused = pause_annotation(lease).is_some();
        self.0.store(is_paused, Ordering::Relaxed);
        is_paused
    }
}

#[cfg(test)]
mod tests {
    use swimlet_kube_io::PAUSE_ANNOTATION;

    use super::*;

    #[test]
    fn a_missing_lease_neither_starts_nor_ends_a_pause() {
        let (pause, resumed, mut paused) = (Pause::default(), Lease::default(), Lease::default());
        paused.metadata.annotations = Some([(PAUSE_ANNOTATION.to_owned(), String::new())].into());
        let reads = [None, Some(&paused), None, Some(&resumed), None];
        assert_eq!(
            reads.map(|lease| pause.update(lease)),
            [false, true, true, false, false]
        );
    }
}
