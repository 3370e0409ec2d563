//! The mock follows `API2/Qemu.pm` of qemu-server, and `API2/Cluster.pm` and `API2/Tasks.pm` of
//! pve-manager. Its HA follows `HA/Manager.pm` and `API2/HA/Status.pm` of pve-ha-manager.

use serde_json::{Value, json};
use swimlet_fencer::{Credentials, Device, Proxmox, State};
use tokio::net::TcpListener;

use crate::server::{Answer, Mock, Request, Server, recipe};
use crate::{PASSWORD, map};

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const TOKEN_ID: &str = "swimlet@pve!fencer";
const UPID: &str = "UPID:pve1:0003C4D9:01B2F3A4:66A1B2C3:qmstop:101:swimlet@pve!fencer:";

struct Cluster {
    /// `None` for a host that knows of no cluster.
    quorate: Option<u8>,
    /// The members in `corosync.conf`.
    members: Value,
    /// The VM's entry in the listing.
    listed: Value,
    /// The host that has the VM's configuration file.
    owner: &'static str,
    is_owner_dead: bool,
    config: Value,
    status: &'static str,
    /// QEMU's run state, while its process exists.
    run_state: &'static str,
    privileges: Value,
    exit_status: &'static str,
    /// How often the task is still reported as running.
    task_polls: usize,
    commands: Vec<String>,
    /// What happens right after the next request for the VM's status.
    after_status: Option<fn(&mut Self)>,
    /// `None` unless HA manages the VM.
    ha: Option<Ha>,
}

struct Ha {
    /// How the status describes the manager, and the HA service of the VM's host.
    manager: &'static str,
    host: &'static str,
    /// The VM's state, according to the manager.
    state: &'static str,
    /// The stops that the manager has not read yet. They never expire.
    queued_stops: usize,
    /// How often the status is read before the manager's next round.
    reads_until_round: usize,
}

const ACTIVE: &str = "active";
const DEAD: &str = "old timestamp - dead?";

impl Ha {
    const WORKING: Self = Self {
        manager: ACTIVE,
        host: ACTIVE,
        state: "started",
        queued_stops: 0,
        reads_until_round: 2,
    };

    /// The manager empties its queue. It drops a stop for a VM in another state than `started`.
    fn manager_round(&mut self) {
        if self.manager != ACTIVE {
            return;
        }
        if std::mem::take(&mut self.queued_stops) > 0 && self.state == "started" {
            self.state = "request_stop";
        }
    }

    fn status(&mut self, owner: &str) -> Value {
        const TIME: &str = "Thu Jan  1 00:00:00 2026";
        match self.reads_until_round.checked_sub(1) {
            Some(reads) => self.reads_until_round = reads,
            None => self.manager_round(),
        }
        let lrm = |node: &str, state: &str| {
            let status = format!("{node} ({state}, watchdog active, {TIME})");
            json!({"id": format!("lrm:{node}"), "type": "lrm", "node": node, "status": status})
        };
        json!([
            {"id": "quorum", "type": "quorum", "status": "OK", "quorate": 1},
            {"id": "master", "type": "master", "status": format!("pve3 ({}, {TIME})", self.manager)},
            lrm("pve3", ACTIVE),
            lrm(owner, self.host),
            {"id": "service:vm:100", "type": "service", "sid": "vm:100", "crm_state": "stopped"},
            {"id": "service:vm:101", "type": "service", "sid": "vm:101", "crm_state": self.state},
        ])
    }
}

impl Mock for Cluster {
    fn answer(&mut self, request: &Request) -> Answer {
        if request.authorization != format!("PVEAPIToken={TOKEN_ID}={PASSWORD}") {
            return Answer::new(401, "");
        }
        let line = request.line.replace(" /api2/json/", " ");
        match self.data(&line) {
            Ok(data) => Answer::new(200, json!({"data": data})),
            Err(code) => Answer::new(code, json!({"data": null})),
        }
    }
}

impl Cluster {
    fn data(&mut self, line: &str) -> Result<Value, u16> {
        let node = json!({"type": "node", "id": "node/pve1", "local": 1, "online": 1});
        let own = line.replace(&format!(" nodes/{}/", self.owner), " owner/");
        Ok(match &*own {
            "GET cluster/status" => match self.quorate {
                Some(quorate) => {
                    json!([{"type": "cluster", "id": "cluster", "quorate": quorate}, node])
                }
                None => json!([node]),
            },
            "GET cluster/config/nodes" => self.members.clone(),
            "GET cluster/resources?type=vm" => {
                json!([{"type": "qemu", "vmid": 100, "node": "pve3", "status": "stopped"}, self.listed])
            }
            "GET access/permissions?path=/vms/101" => json!({"/vms/101": self.privileges}),
            "GET cluster/ha/status/current" => match &mut self.ha {
                Some(ha) => ha.status(self.owner),
                None => json!([{"id": "quorum", "type": "quorum", "status": "OK", "quorate": 1}]),
            },
            _ if self.is_owner_dead => return Err(595),
            "GET owner/qemu/101/config?current=1" => self.config.clone(),
            "GET owner/qemu/101/status/current" => {
                let mut status = json!({"vmid": 101, "status": self.status, "ha": {"managed": 0}});
                (status["qmpstatus"], status["uptime"]) = match self.status {
                    "running" => (json!(self.run_state), json!(11)),
                    other => (json!(other), json!(0)),
                };
                if let Some(ha) = &self.ha {
                    status["ha"] = json!({"managed": 1, "state": ha.state});
                }
                if let Some(lock) = self.config.get("lock") {
                    status["lock"] = lock.clone();
                }
                if let Some(change) = self.after_status.take() {
                    change(self);
                }
                status
            }
            "POST owner/qemu/101/status/stop" | "POST owner/qemu/101/status/start" => {
                self.privileges.get("VM.PowerMgmt").ok_or(403_u16)?;
                self.commands.push(line.to_owned());
                if let Some(ha) = &mut self.ha {
                    ha.queued_stops += usize::from(line.ends_with("stop"));
                }
                json!(UPID)
            }
            _ if own == format!("GET owner/tasks/{UPID}/status") => {
                if self.task_polls == 0 {
                    return Ok(json!({"status": "stopped", "exitstatus": self.exit_status}));
                }
                self.task_polls -= 1;
                json!({"status": "running"})
            }
            // Any other host has no configuration file for the VM.
            _ => return Err(500),
        })
    }

    /// A round of the HA manager, and then one of the HA service on the VM's host.
    fn ha_round(&mut self) {
        let ha = self.ha.as_mut().unwrap();
        ha.manager_round();
        if (ha.state, ha.host) == ("request_stop", ACTIVE) {
            (ha.state, self.status) = ("stopped", "stopped");
        }
    }

    fn migrate(&mut self) {
        (self.owner, self.listed["node"]) = ("pve2", json!("pve2"));
    }
}

/// Starts a host of a cluster whose VM 101 is stopped.
async fn start() -> Server<Cluster> {
    let cluster = Cluster {
        quorate: Some(1),
        members: json!([{"node": "pve1"}, {"node": "pve2"}, {"node": "pve3"}]),
        listed: json!({"id": "qemu/101", "type": "qemu", "vmid": 101, "node": "pve1", "status": "stopped"}),
        owner: "pve1",
        is_owner_dead: false,
        config: json!({"name": "db-1", "smbios1": format!("base64=1,serial=eA==,uuid={UUID}")}),
        status: "stopped",
        run_state: "running",
        privileges: json!({"VM.Audit": 1, "VM.PowerMgmt": 0}),
        exit_status: "OK",
        task_polls: 0,
        commands: Vec::new(),
        after_status: None,
        ha: None,
    };
    Server::start("https", cluster).await
}

fn device(urls: &[String], ca: &str, secret: &str) -> Proxmox {
    let vmid = recipe("proxmox").proxmox.unwrap().targets[0].vmid;
    let secret = map(&[
        ("tokenID", TOKEN_ID),
        ("tokenSecret", secret),
        ("ca.crt", ca),
    ]);
    Proxmox::new(urls, vmid, UUID, &Credentials(secret)).unwrap()
}

fn vm(host: &Server<Cluster>) -> Proxmox {
    device(std::slice::from_ref(&host.url), &host.certificate, PASSWORD)
}

async fn read(device: &Proxmox) -> Result<State, &'static str> {
    device.read().await.map_err(|problem| {
        assert!(!problem.message.contains(PASSWORD));
        problem.reason
    })
}

async fn switch(device: &Proxmox, to: State) -> Result<(), &'static str> {
    device.switch(to).await.map_err(|error| error.reason)
}

#[tokio::test]
async fn only_the_owning_host_can_report_a_vm_as_off() {
    let host = start().await;
    for (listed, status, expected) in [
        ("running", "stopped", Ok(State::Off)),
        ("stopped", "running", Ok(State::On)),
        ("stopped", "unknown", Err("BadAnswer")),
    ] {
        host.with(|cluster| (cluster.listed["status"], cluster.status) = (json!(listed), status));
        assert_eq!(read(&vm(&host)).await, expected, "{status}");
    }
    host.with(|cluster| (cluster.status, cluster.is_owner_dead) = ("stopped", true));
    assert_eq!(read(&vm(&host)).await, Err("NoAnswer"));
}

#[tokio::test]
async fn a_vm_is_followed_across_hosts() {
    let host = start().await;
    let vm = vm(&host);
    switch(&vm, State::Off).await.unwrap();
    host.with(|cluster| cluster.owner = "pve2");
    assert_eq!(read(&vm).await, Err("BadAnswer"), "the listing is stale");
    host.with(Cluster::migrate);
    assert_eq!(read(&vm).await, Ok(State::Off));
    switch(&vm, State::On).await.unwrap();
    let expected = [
        "POST nodes/pve1/qemu/101/status/stop",
        "POST nodes/pve2/qemu/101/status/start",
    ];
    host.with(|cluster| assert_eq!(cluster.commands, expected));
}

#[tokio::test]
async fn a_hibernated_or_locked_vm_is_neither_off_nor_started() {
    const STATE: &str = "local-lvm:vm-101-state-suspend-2026-01-01";
    for (fields, reason) in [
        (
            &[("lock", "suspended"), ("vmstate", STATE)][..],
            "Hibernated",
        ),
        (&[("vmstate", STATE)], "Hibernated"),
        (&[("lock", "suspending")], "Locked"),
        (&[("lock", "migrate")], "Locked"),
        (&[("lock", "rollback")], "Locked"),
        (&[("lock", "backup")], "Locked"),
    ] {
        let host = start().await;
        for (key, value) in fields {
            host.with(|cluster| cluster.config[key] = json!(value));
        }
        assert_eq!(read(&vm(&host)).await, Err(reason), "{fields:?}");
        assert_eq!(switch(&vm(&host), State::On).await, Err(reason));
        host.with(|cluster| cluster.status = "running");
        assert_eq!(read(&vm(&host)).await, Ok(State::On));
        assert_eq!(switch(&vm(&host), State::Off).await, Err(reason));
        host.with(|cluster| assert!(cluster.commands.is_empty()));
    }
}

#[tokio::test]
async fn a_running_vm_has_an_uptime_and_a_backup_does_not_make_a_stopped_one_run() {
    let host = start().await;
    host.with(|cluster| (cluster.status, cluster.config["lock"]) = ("running", json!("backup")));
    let reading = vm(&host).read_with_uptime().await.unwrap();
    assert_eq!(reading.uptime.map(|uptime| uptime.as_secs()), Some(11));
    for (run_state, expected) in [("paused", Ok(State::On)), ("prelaunch", Err("Locked"))] {
        host.with(|cluster| cluster.run_state = run_state);
        assert_eq!(read(&vm(&host)).await, expected);
    }
}

#[tokio::test]
async fn a_change_during_the_reading_voids_it() {
    type Change = fn(&mut Cluster);
    let changes: [(Change, _); 4] = [
        (Cluster::migrate, "Changed"),
        (
            |cluster| cluster.config["vmstate"] = json!("local:state"),
            "Changed",
        ),
        (|cluster| cluster.quorate = Some(0), "NoQuorum"),
        (|cluster| cluster.config = json!({}), "BadAnswer"),
    ];
    for (change, reason) in changes {
        let host = start().await;
        host.with(|cluster| cluster.after_status = Some(change));
        assert_eq!(read(&vm(&host)).await, Err(reason));
    }
}

#[tokio::test]
async fn a_host_without_quorum_is_not_believed() {
    let (outdated, current) = (start().await, start().await);
    current.with(|cluster| cluster.status = "running");
    current.with(Cluster::migrate);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent_url = format!("https://{}", silent.local_addr().unwrap());
    let urls = [silent_url, outdated.url.clone(), current.url.clone()];
    let ca = outdated.certificate.clone() + &current.certificate;
    for quorate in [Some(0), None] {
        outdated.with(|cluster| cluster.quorate = quorate);
        assert_eq!(read(&vm(&outdated)).await, Err("NoQuorum"));
        assert_eq!(switch(&vm(&outdated), State::Off).await, Err("NoQuorum"));
        assert_eq!(read(&device(&urls, &ca, PASSWORD)).await, Ok(State::On));
    }
    let check = device(&urls[1..], &ca, PASSWORD).check(false).await;
    assert_eq!(check.unwrap_err().reason, "HostUnusable");
    outdated.with(|cluster| cluster.members = json!([]));
    assert_eq!(read(&vm(&outdated)).await, Ok(State::Off), "a single host");
}

#[tokio::test]
async fn another_vm_is_neither_believed_nor_switched() {
    type Change = fn(&mut Cluster);
    let changes: [(Change, _); 5] = [
        (
            |cluster| cluster.config["smbios1"] = json!(format!("uuid={}", UUID.replace('f', "0"))),
            "UUIDMismatch",
        ),
        (
            |cluster| cluster.config = json!({"name": "db-1"}),
            "BadAnswer",
        ),
        (|cluster| cluster.listed["type"] = json!("lxc"), "NotFound"),
        (|cluster| cluster.listed["vmid"] = json!(102), "NotFound"),
        (
            |cluster| (cluster.owner, cluster.listed["node"]) = ("a/../b", json!("a/../b")),
            "BadAnswer",
        ),
    ];
    for (change, reason) in changes {
        let host = start().await;
        host.with(change);
        assert_eq!(read(&vm(&host)).await, Err(reason));
        assert_eq!(switch(&vm(&host), State::Off).await, Err(reason));
        host.with(|cluster| assert!(cluster.commands.is_empty()));
    }
}

#[tokio::test]
async fn a_command_reports_the_result_of_its_task() {
    let host = start().await;
    host.with(|cluster| cluster.task_polls = 1);
    assert_eq!(switch(&vm(&host), State::Off).await, Ok(()));
    host.with(|cluster| {
        cluster.exit_status = "can't lock file '/var/lock/qemu-server/lock-101.conf'"
    });
    assert_eq!(switch(&vm(&host), State::Off).await, Err("CannotSwitch"));
}

#[tokio::test]
async fn repeated_commands_give_ha_one_stop_and_leave_none_queued() {
    let host = start().await;
    host.with(|cluster| (cluster.status, cluster.ha) = ("running", Some(Ha::WORKING)));
    for _ in 0..3 {
        assert_eq!(switch(&vm(&host), State::Off).await, Ok(()));
        host.with(|cluster| assert_eq!(cluster.ha.as_ref().unwrap().queued_stops, 0));
        assert_eq!(read(&vm(&host)).await, Ok(State::On));
    }
    host.with(|cluster| assert_eq!(cluster.commands.len(), 1));
    host.with(Cluster::ha_round);
    assert_eq!(read(&vm(&host)).await, Ok(State::Off));
}

#[tokio::test]
async fn a_vm_that_ha_could_not_stop_at_once_still_runs_when_ha_recovers() {
    for (manager, host_service, state) in [
        (DEAD, ACTIVE, "started"),
        (ACTIVE, DEAD, "started"),
        (ACTIVE, "lost_agent_lock", "started"),
        (ACTIVE, ACTIVE, "freeze"),
        (ACTIVE, ACTIVE, "recovery"),
    ] {
        let host = start().await;
        let mut ha = Ha::WORKING;
        (ha.manager, ha.host, ha.state) = (manager, host_service, state);
        host.with(|cluster| (cluster.status, cluster.ha) = ("running", Some(ha)));
        // The limit only ends a command that waits for HA, as the fencer's timeout would.
        let limit = std::time::Duration::from_secs(30);
        let result = tokio::time::timeout(limit, switch(&vm(&host), State::Off)).await;
        host.with(|cluster| {
            let ha = cluster.ha.as_mut().unwrap();
            (ha.manager, ha.host) = (ACTIVE, ACTIVE);
            cluster.ha_round();
        });
        let case = format!("{manager}, {host_service}, {state}");
        assert_eq!(read(&vm(&host)).await, Ok(State::On), "{case}");
        assert_eq!(result, Ok(Err("CannotSwitch")), "{case}");
    }
}

#[tokio::test]
async fn the_token_needs_tls_its_secret_and_privileges() {
    let (host, other) = (start().await, start().await);
    let urls = [host.url.clone()];
    let wrong = device(&urls, &host.certificate, "wrong");
    assert_eq!(read(&wrong).await, Err("Unauthorized"));
    let untrusted = device(&urls, &other.certificate, PASSWORD);
    assert_eq!(read(&untrusted).await, Err("TLSFailed"));
    let secret = Credentials(map(&[("tokenID", TOKEN_ID), ("tokenSecret", PASSWORD)]));
    for urls in [&[host.url.replace("https", "http")][..], &urls, &[]] {
        assert!(Proxmox::new(urls, 101, UUID, &secret).is_err());
    }

    let check = async |switches| {
        vm(&host)
            .check(switches)
            .await
            .map_err(|error| error.reason)
    };
    host.with(|cluster| cluster.status = "running");
    assert_eq!(check(true).await, Ok(State::On));
    host.with(|cluster| cluster.privileges = json!({"VM.Audit": 1}));
    assert_eq!(check(true).await, Err("CannotSwitch"));
    assert_eq!(check(false).await, Ok(State::On));
    assert_eq!(switch(&vm(&host), State::Off).await, Err("Forbidden"));
}
