//! The certificate in use, on disk: it outlasts a restart while no aggregator answers.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use swimlet_protocol::{Identity, Moment};
use swimlet_telemetry::Clock;
use swimlet_transport::ca::Issued;
use swimlet_transport::{Credentials, Validity};
use tracing::debug;

use crate::state::{replace_file, wall_clock};
use swimlet_process::random_seed;

/// A member's certificate and key, in one file, so that they change together.
#[derive(Clone, Debug)]
pub struct CertificateFile {
    who: Identity,
    path: PathBuf,
    authorities: PathBuf,
    clock: Clock,
    /// Since when this process has had this one.
    since: Moment,
    /// By which part of its life it is renewed late: up to a tenth, so that agents that started
    /// together do not come back together.
    late: f64,
}

impl CertificateFile {
    /// That of `who` in `folder`; the CA bundle is somebody else's file.
    pub fn new(who: Identity, folder: &Path, authorities: PathBuf) -> Self {
        let clock = Clock::start();
        Self {
            who,
            path: folder.join("certificate.pem"),
            authorities,
            since: clock.now(),
            clock,
            late: 0.1 * f64::from(random_seed() as u16) / 65_536.0,
        }
    }

    /// The credentials, for the transport, which reads them again when they change.
    pub fn credentials(&self) -> Credentials {
        Credentials::from_files(&self.path, &self.path, &self.authorities)
    }

    /// From when to when it can be used, if others would accept it now.
    pub fn usable(&self) -> Option<Validity> {
        match self.credentials().examine(&self.who) {
            Ok(validity) => Some(validity),
            Err(error) => {
                debug!(%error, "there is no usable certificate");
                None
            }
        }
    }

    /// Whether it is time for another one. To be asked every few minutes: clocks are set, and CAs
    /// replaced.
    pub fn is_due(&self) -> bool {
        let held = self.clock.now().since(self.since);
        let is_due = |validity| is_due(validity, self.late, wall_clock(), held);
        self.usable().is_none_or(is_due)
    }

    /// Takes a new certificate into use, if others would accept it; else the old one stays.
    pub fn keep(&mut self, issued: &Issued) -> anyhow::Result<()> {
        let authorities = std::fs::read_to_string(&self.authorities)
            .with_context(|| format!("cannot read {}", self.authorities.display()))?;
        Credentials::from_pem(&issued.certificate_pem, &issued.key_pem, &authorities)
            .examine(&self.who)?;
        let text = format!("{}{}", issued.certificate_pem, issued.key_pem);
        replace_file(&self.path, text.as_bytes())
            .with_context(|| format!("cannot write {}", self.path.display()))?;
        self.since = self.clock.now();
        Ok(())
    }
}

/// Whether a certificate that this process has `held` for so long has lived a third of its life, and
/// the part `late` of it. Either clock may say so: the wall clock may have been wrong here or where
/// it was signed.
fn is_due(validity: Validity, late: f64, now: SystemTime, held: Duration) -> bool {
    let fresh = validity.lifetime().mul_f64(1.0 / 3.0 + late);
    now >= validity.from + fresh || held >= fresh
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::UNIX_EPOCH;

    use swimlet_transport::ca::Authority;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Guards an agent that starts again while no aggregator answers, and its key.
    #[test]
    fn a_certificate_outlasts_a_restart_and_no_worse_one_replaces_it() {
        let folder = std::env::temp_dir().join(format!("swimlet-cert-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let who: Identity = "spiffe://test/node/a".parse().unwrap();
        let other: Identity = "spiffe://test/node/b".parse().unwrap();
        let [ours, foreign] = [(); 2].map(|()| Authority::new(&who.cluster).unwrap());
        let bundle = folder.join("ca.crt");
        std::fs::write(&bundle, ours.pem()).unwrap();
        let mut file = CertificateFile::new(who.clone(), &folder, bundle.clone());
        assert!(file.usable().is_none() && file.is_due());
        file.keep(&ours.issue(&who, 72 * HOUR).unwrap()).unwrap();
        let first = file.usable().unwrap();
        let mode = std::fs::metadata(&file.path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        let another_start = CertificateFile::new(who.clone(), &folder, bundle.clone());
        assert!(another_start.usable().is_some() && !another_start.is_due());
        for worse in [
            foreign.issue(&who, 72 * HOUR),
            ours.issue(&other, 72 * HOUR),
        ] {
            file.keep(&worse.unwrap()).unwrap_err();
            assert_eq!(file.usable(), Some(first));
        }
        // The CA was made anew.
        std::fs::write(&bundle, foreign.pem()).unwrap();
        assert!(file.usable().is_none() && file.is_due());
        std::fs::remove_dir_all(folder).unwrap();
    }

    /// Guards renewal from clocks that are or were wrong.
    #[test]
    fn renewal_is_due_by_either_clock() {
        let from = UNIX_EPOCH + 1_000 * HOUR;
        let until = from + 72 * HOUR;
        let due = |late, now, held| is_due(Validity { from, until }, late, now, held);
        assert!(!due(0.0, from + 23 * HOUR, HOUR));
        assert!(due(0.0, from + 25 * HOUR, HOUR));
        assert!(!due(0.1, from + 25 * HOUR, HOUR), "its turn comes later");
        assert!(due(0.1, from + 32 * HOUR, HOUR));
        assert!(!due(0.0, UNIX_EPOCH, HOUR), "a clock without a battery");
        assert!(due(0.0, UNIX_EPOCH, 25 * HOUR), "and nobody mended it");
    }
}
