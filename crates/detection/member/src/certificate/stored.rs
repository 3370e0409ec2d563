//! The current certificate, stored on disk so that a member can restart while no aggregator is
//! reachable.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use swimlet_process::{Clock, random_seed};
use swimlet_protocol::{Identity, Moment};
use swimlet_transport::{Credentials, Issued, Validity};
use tracing::debug;

use crate::state::{replace_file, wall_clock};

/// How often the wall clock is compared with the expiry. A timer would not notice a clock step.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A member's certificate and key, in one file, so that they change together.
#[derive(Clone, Debug)]
pub struct CertificateFile {
    identity: Identity,
    path: PathBuf,
    authorities: PathBuf,
    clock: Clock,
    /// When this process obtained the certificate, or started with it.
    since: Moment,
    /// The fraction of its lifetime by which renewal is delayed: up to a tenth, so that agents that
    /// started together do not renew together.
    jitter: f64,
}

impl CertificateFile {
    /// Uses `certificate.pem` in `dir`. The CA bundle at `authorities` is only read.
    pub fn new(identity: Identity, dir: &Path, authorities: PathBuf) -> Self {
        let clock = Clock::start();
        Self {
            identity,
            path: dir.join("certificate.pem"),
            authorities,
            since: clock.now(),
            clock,
            jitter: 0.1 * f64::from(random_seed() as u16) / 65_536.0,
        }
    }

    /// Returns credentials for the transport, which reloads the files when they change.
    pub fn credentials(&self) -> Credentials {
        Credentials::from_files(&self.path, &self.path, &self.authorities)
    }

    /// Returns the certificate's validity period, or `None` if peers would reject it now.
    pub fn usable(&self) -> Option<Validity> {
        match self.credentials().examine(&self.identity) {
            Ok(validity) => Some(validity),
            Err(error) => {
                debug!(%error, "there is no usable certificate");
                None
            }
        }
    }

    /// Whether the certificate needs renewal. Call it every few minutes, because the clock or the
    /// CA can change.
    pub fn is_due(&self) -> bool {
        let in_use_for = self.clock.now().since(self.since);
        let is_due = |validity| is_due(validity, self.jitter, wall_clock(), in_use_for);
        self.usable().is_none_or(is_due)
    }

    /// Returns within seconds once the current certificate has expired, as after a clock step, or
    /// if it is unusable already.
    pub async fn expired(&self) {
        let validity = self.usable();
        loop {
            tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
            if validity.is_none_or(|validity| wall_clock() >= validity.until) {
                return;
            }
        }
    }

    /// Validates and saves a new certificate. On an error the old one stays.
    pub fn keep(&mut self, issued: &Issued) -> anyhow::Result<()> {
        let authorities = std::fs::read_to_string(&self.authorities)
            .with_context(|| format!("cannot read {}", self.authorities.display()))?;
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authorities)
            .examine(&self.identity)?;
        let text = format!("{}{}", issued.certificate_pem, issued.key_pem);
        replace_file(&self.path, text.as_bytes())
            .with_context(|| format!("cannot write {}", self.path.display()))?;
        self.since = self.clock.now();
        Ok(())
    }
}

/// Whether a third of the lifetime plus `jitter` has passed, by the wall clock or by `in_use_for`.
/// Either suffices, because the wall clock may have been wrong here or at the signer.
fn is_due(validity: Validity, jitter: f64, now: SystemTime, in_use_for: Duration) -> bool {
    let renew_after = validity.lifetime().mul_f64(1.0 / 3.0 + jitter);
    now >= validity.from + renew_after || in_use_for >= renew_after
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::UNIX_EPOCH;

    use swimlet_transport::Authority;

    use temp_dir::TempDir;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Also checks that only the owner can read the key.
    #[test]
    fn a_certificate_survives_a_restart_and_an_invalid_one_does_not_replace_it() {
        let dir = TempDir::new().unwrap();
        let identity: Identity = "spiffe://test/node/a".parse().unwrap();
        let other: Identity = "spiffe://test/node/b".parse().unwrap();
        let [ours, foreign] = [(); 2].map(|()| Authority::new(&identity.cluster).unwrap());
        let bundle = dir.child("ca.crt");
        std::fs::write(&bundle, ours.pem()).unwrap();
        let mut file = CertificateFile::new(identity.clone(), dir.path(), bundle.clone());
        assert!(file.usable().is_none() && file.is_due());
        file.keep(&ours.issue(&identity, 72 * HOUR).unwrap())
            .unwrap();
        let first = file.usable().unwrap();
        let mode = std::fs::metadata(&file.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        let restarted = CertificateFile::new(identity.clone(), dir.path(), bundle.clone());
        assert!(restarted.usable().is_some() && !restarted.is_due());
        for invalid in [
            foreign.issue(&identity, 72 * HOUR),
            ours.issue(&other, 72 * HOUR),
        ] {
            file.keep(&invalid.unwrap()).unwrap_err();
            assert_eq!(file.usable(), Some(first));
        }
        // The CA was replaced.
        std::fs::write(&bundle, foreign.pem()).unwrap();
        assert!(file.usable().is_none() && file.is_due());
    }

    #[test]
    fn renewal_is_due_by_either_clock() {
        let from = UNIX_EPOCH + 1_000 * HOUR;
        let until = from + 72 * HOUR;
        let due =
            |jitter, now, in_use_for| is_due(Validity { from, until }, jitter, now, in_use_for);
        assert!(!due(0.0, from + 23 * HOUR, HOUR));
        assert!(due(0.0, from + 25 * HOUR, HOUR));
        assert!(
            !due(0.1, from + 25 * HOUR, HOUR),
            "jitter delays the renewal"
        );
        assert!(due(0.1, from + 32 * HOUR, HOUR));
        assert!(!due(0.0, UNIX_EPOCH, HOUR), "the wall clock was reset");
        assert!(
            due(0.0, UNIX_EPOCH, 25 * HOUR),
            "the monotonic clock decides"
        );
    }
}
