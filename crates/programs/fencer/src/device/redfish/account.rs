//! Finds out, without a command, whether a BMC would let the account cut the power.

use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::client::{Client, link};
use super::{Links, SERVICE_ROOT};
use crate::device::Problem;
use crate::lock;

/// What the DMTF privilege registry requires for an action on a system.
const PRIVILEGE: &str = "ConfigureComponents";
/// BMCs have about 16 local accounts, and each costs a request.
const ACCOUNTS_MAX: usize = 32;
/// How long one check searches. The next continues, so a slow BMC still passes in time.
const SEARCH_TIME: Duration = Duration::from_secs(30);
/// How long a search that found no fault is not repeated.
const RECHECK_AFTER: Duration = Duration::from_secs(6 * 3600);

/// How far the search for the account has got.
#[derive(Default)]
pub(super) struct Search {
    /// How many of the BMC's accounts are known not to be the fencer's.
    skipped: usize,
    /// When a search last ended without finding a fault.
    passed: Option<Instant>,
}

/// Fails if the system or the account's role rules out `ForceOff`. Passes if the BMC does not report
/// the role, as for a directory account.
pub(super) async fn check(
    client: &Client,
    reset: &Value,
    links: &Mutex<Links>,
) -> Result<(), Problem> {
    let allowed = reset["ResetType@Redfish.AllowableValues"].as_array();
    if link(&reset["target"]).is_err()
        || allowed.is_some_and(|allowed| !allowed.contains(&"ForceOff".into()))
    {
        return Err(Problem::cannot_switch("the system does not offer ForceOff"));
    }
    let passed = lock(links).account.passed;
    if passed.is_some_and(|time| time.elapsed() < RECHECK_AFTER) {
        return Ok(());
    }
    let Ok(privileges) = tokio::time::timeout(SEARCH_TIME, privileges(client, links)).await else {
        return Ok(());
    };
    if privileges.is_some_and(|privileges| !privileges.contains(&PRIVILEGE.into())) {
        return Err(Problem::cannot_switch(&format!(
            "the account's role lacks {PRIVILEGE}; change the role, or set readOnly"
        )));
    }
    lock(links).account = Search {
        skipped: 0,
        passed: Some(Instant::now()),
    };
    Ok(())
}

async fn follow(client: &Client, reference: &Value) -> Option<Value> {
    client.get(link(&reference["@odata.id"]).ok()?).await.ok()
}

/// Returns the standard privileges of the account's role. `None` if they are unknown, or if the role
/// has a vendor's privileges too, which may include power control.
async fn privileges(client: &Client, links: &Mutex<Links>) -> Option<Vec<Value>> {
    let root = client.get(SERVICE_ROOT).await.ok()?;
    let service = follow(client, &root["AccountService"]).await?;
    let accounts = follow(client, &service["Accounts"]).await?;
    let members = accounts["Members"].as_array()?.iter().take(ACCOUNTS_MAX);
    let skipped = lock(links).account.skipped;
    for member in members.skip(skipped) {
        // An account without privileges may read only itself.
        let account = follow(client, member).await.unwrap_or_default();
        if account["UserName"] == *client.username {
            let role = follow(client, &account["Links"]["Role"]).await?;
            let is_standard = role["OemPrivileges"].as_array().is_none_or(Vec::is_empty);
            let privileges = role["AssignedPrivileges"].as_array();
            return privileges.filter(|_| is_standard).cloned();
        }
        lock(links).account.skipped += 1;
    }
    None
}
