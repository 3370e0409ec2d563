"""Tests scripts/kubeadm-leases against a fake cluster, in virtual time.

The commands that it sends through ssh run in a real shell, on a folder for each node. The fake kubectl writes YAML as
JSON. The end-to-end test on kubeadm covers the real programs.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import shlex
import subprocess
import sys
import tempfile
import types
import unittest
from dataclasses import dataclass, field
from importlib.machinery import SourceFileLoader
from pathlib import Path
from typing import Any
from unittest import mock

SOURCE = Path(__file__).resolve().parents[2] / "scripts/kubeadm-leases"
sys.dont_write_bytecode = True
script = sys.modules["kubeadm_leases"] = types.ModuleType("kubeadm_leases")
SourceFileLoader("kubeadm_leases", str(SOURCE)).exec_module(script)

KEY, FLAG = "nodeLeaseDurationSeconds", "node-monitor-grace-period"
CONFIG, MANIFEST = "var/lib/kubelet/config.yaml", "etc/kubernetes/manifests/kube-controller-manager.yaml"
KUBELET = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "maxPods": 99}
real_run = subprocess.run


class Refused(Exception):
    """A program exits with an error."""


def status(is_ready: bool) -> dict[str, Any]:
    return {"conditions": [{"type": "Ready", "status": str(is_ready)}]}


@dataclass
class Host:
    name: str
    root: Path
    minor: int = 35
    labels: dict[str, str] = field(default_factory=lambda: {"kubernetes.io/os": "linux"})
    annotations: dict[str, str] = field(default_factory=dict)
    is_up: bool = True
    config_flag: str = f"/{CONFIG}"
    # A drop-in file that overrides the duration.
    drop_in: int | None = None
    # Whether the kubelet and the controller manager start after a change.
    starts: bool = True
    running: int = 40
    lease: dict[str, Any] | None = field(default_factory=lambda: {"leaseDurationSeconds": 40})
    restarts: list[float] = field(default_factory=list)
    pod_unready_for: float = 0
    serves_configz: bool = True

    def read(self, path: str) -> Any:
        return json.loads((self.root / path).read_text())

    def write(self, path: str, document: Any) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(json.dumps(document))

    def command(self) -> Any:
        return self.read(MANIFEST)["spec"]["containers"][0]["command"]

    def restart_kubelet(self, now: float) -> None:
        self.restarts.append(now)
        if self.starts:
            self.running = self.drop_in or self.read(CONFIG).get(KEY, 40)
            kept = self.lease and self.minor < 34 and self.lease["leaseDurationSeconds"]
            self.lease = {"leaseDurationSeconds": kept or self.running, "renewTime": len(self.restarts)}


class KubeadmLeases(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(folder.name)
        self.now, self.output, self.answer = 0.0, "", "y\n"
        self.calls, self.failing_call, self.cuts_transfers = 0, 0, False
        self.hosts = {name: Host(name, Path(folder.name, name)) for name in ["c1", "c2", "w1", "w2", "w3"]}
        for name, host in self.hosts.items():
            host.write(CONFIG, KUBELET)
            (host.root / "boot_id").write_text(f"boot-{name}\n")
            if name.startswith("c"):
                host.labels["node-role.kubernetes.io/control-plane"] = ""
                container = {"command": ["kube-controller-manager", "--leader-elect=true"]}
                host.write(MANIFEST, {"kind": "Pod", "spec": {"containers": [container]}})
        # What `kubectl swimlet doctor` prints; None if the plugin is missing.
        self.doctor: Any = {"unmet_lease_requirements": []}
        self.namespace = "swimlet-system"
        self.maps: dict[str, Any] = {}
        self.store("kubelet-config", KUBELET)
        self.store_kubeadm("v1beta4", [{"name": "profiling", "value": "false"}])

    def store(self, name: str, document: Any) -> None:
        key = "kubelet" if name == "kubelet-config" else "ClusterConfiguration"
        self.maps[name] = {"metadata": {"name": name}, "data": {key: json.dumps(document)}}

    def store_kubeadm(self, version: str, arguments: Any) -> None:
        config = {"apiVersion": f"kubeadm.k8s.io/{version}", "kind": "ClusterConfiguration", "clusterName": "prod"}
        self.store("kubeadm-config", {**config, "controllerManager": {"extraArgs": arguments}})

    def stored(self, name: str) -> Any:
        return json.loads(*self.maps[name]["data"].values())

    def state(self) -> str:
        files = [path.read_text() for host in self.hosts.values() for path in sorted(host.root.rglob("*.yaml"))]
        return repr([self.maps, files, self.hosts])

    def restarts(self) -> list[int]:
        return [len(host.restarts) for host in self.hosts.values()]

    def running(self) -> list[int]:
        return [host.running for host in self.hosts.values()]

    def fake_run(self, command: list[str], input: str, **_: Any) -> subprocess.CompletedProcess[str]:
        self.calls += 1
        try:
            if self.calls == self.failing_call:
                raise Refused("the connection was reset")
            output = self.ssh(*command[1:], text=input) if command[0] == "ssh" else self.kubectl(command[1:], input)
        except Refused as error:
            return subprocess.CompletedProcess(command, 1, "", str(error))
        # doctor's exit code also reports findings that do not matter here.
        code = 2 if command[1] == "swimlet" else 0
        return subprocess.CompletedProcess(command, code, output if isinstance(output, str) else json.dumps(output), "")

    def ssh(self, name: str, line: str, text: str) -> str:
        host = self.hosts[name]
        if not host.is_up:
            raise Refused("No route to host")
        *launcher, commands = shlex.split(line)
        self.assertEqual(launcher, ["sudo", "sh", "-c"])
        programs = f"pgrep() {{ echo 7 kubelet --config={host.config_flag}; }}; systemctl() {{ echo \"$@\" >&2; }}; "
        commands = commands.replace("/var/", "var/").replace("/etc/", "etc/").replace("/proc/sys/kernel/random/", "")
        text = text[:20] if self.cuts_transfers else text
        done = real_run(["sh", "-c", programs + commands], cwd=host.root, input=text, capture_output=True, text=True)
        if done.returncode:
            raise Refused(done.stderr)
        if done.stderr == "restart kubelet\n":
            host.restart_kubelet(self.now)
        return done.stdout

    def kubectl(self, words: list[str], text: str) -> Any:
        if words == ["config", "current-context"]:
            return "prod\n"
        if words[:2] == ["patch", "--local"]:
            if not text:
                raise Refused("no objects passed to patch")
            return text
        if words[0] == "swimlet":
            self.assertEqual(words[1:], ["doctor", "--context=prod", f"--namespace={self.namespace}", "-o", "json"])
            if self.doctor is None:
                raise Refused('unknown command "swimlet" for "kubectl"')
            return self.doctor
        self.assertEqual(words[0], "--context=prod")
        verb, kind, name, *_ = words[1:]
        if verb == "replace":
            self.maps[json.loads(text)["metadata"]["name"]] = json.loads(text)
            return ""
        if verb == "delete":
            self.hosts[name].lease = None
            return ""
        if kind == "--raw":
            host = self.hosts[name.split("/")[4]]
            if not host.serves_configz:
                raise Refused("Debug endpoints are disabled.")
            return {"kubeletconfig": {KEY: host.running}}
        if kind == "configmap":
            if name not in self.maps:
                raise Refused(f'configmaps "{name}" not found')
            return self.maps[name]
        selector = next((word.split("=", 1)[1] for word in words if "selector=" in word), "")
        items = [self.item(kind, selector, host) for host in self.hosts.values()]
        return {"items": [item for item in items if item]}

    def item(self, kind: str, selector: str, host: Host) -> Any:
        metadata = {"name": host.name, "namespace": "a", "labels": host.labels, "annotations": host.annotations}
        if kind == "nodes" and selector in ["", *map("=".join, host.labels.items())]:
            info = {"kubeletVersion": f"v1.{host.minor}.1", "bootID": f"boot-{host.name}"}
            return {"metadata": metadata, "status": {"nodeInfo": info, **status(host.is_up)}}
        if kind == "leases" and host.lease and selector in ["", f"metadata.name={host.name}"]:
            return {"metadata": metadata, "spec": host.lease}
        if selector == "component=kube-controller-manager" and (host.root / MANIFEST).exists():
            spec = {**host.read(MANIFEST)["spec"], "nodeName": host.name}
            return {"metadata": metadata, "spec": spec, "status": status(host.starts)}
        if selector.startswith(f"spec.nodeName={host.name},"):
            # The restarted kubelet takes a moment to report the pod.
            is_unready = any(at + 3 <= self.now < at + host.pod_unready_for for at in host.restarts)
            return {"metadata": metadata, "status": status(not is_unready)}
        return None

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.assertLess(self.now, 10_000, "the script does not give up")

    def main(self, line: str) -> Any:
        output = io.StringIO()
        with contextlib.ExitStack() as stack:
            for name, fake in {
                "subprocess.run": self.fake_run,
                "time.sleep": self.sleep,
                "time.monotonic": lambda: self.now,
                "sys.stdin": io.StringIO(self.answer),
                "sys.stdout": output,
                "sys.stderr": output,
            }.items():
                stack.enter_context(mock.patch(name, fake))
            try:
                code = script.main(shlex.split(line))
            except SystemExit as error:
                code = error.code
        self.output = output.getvalue()
        return code

    def expect(self, line: str, code: int = 0, words: str = "") -> None:
        self.assertEqual(self.main(line), code, self.output)
        self.assertIn(words, self.output)

    def expect_no_change(self, line: str, code: int, words: str) -> None:
        before = self.state()
        self.expect(line, code, words)
        self.assertEqual(self.state(), before)

    def test_it_goes_through_both_stages_and_back(self) -> None:
        original = self.stored("kubeadm-config"), self.hosts["c2"].read(MANIFEST)
        for line in ["grace-period 3m", "leases 200", "grace-period 10m", "leases 86400"]:
            self.expect(line)
        self.assertEqual(self.running(), [86400] * 5)
        self.assertEqual(self.stored("kubelet-config"), {**KUBELET, KEY: 86400})
        arguments = [{"name": "profiling", "value": "false"}, {"name": FLAG, "value": "10m"}]
        self.assertEqual(self.stored("kubeadm-config")["controllerManager"]["extraArgs"], arguments)
        self.assertEqual(self.hosts["c2"].command()[1:], ["--leader-elect=true", f"--{FLAG}=10m"])
        for line in ["leases 200", "grace-period 3m", "leases 40", "grace-period default"]:
            self.expect(line)
        self.assertEqual(self.running(), [40] * 5)
        self.assertEqual((self.stored("kubeadm-config"), self.hosts["c2"].read(MANIFEST)), original)

    def test_nothing_is_lengthened_unless_swimlet_meets_the_requirements(self) -> None:
        ready, observes = self.doctor, "the mode is observe for some or all nodes"
        for line in ["grace-period 3m", "leases 200 -l kubernetes.io/os=linux", "leases 200", "grace-period 10m"]:
            for self.doctor, words in [
                (None, 'unknown command "swimlet"'),
                ({"checks": []}, "plugin of this release"),
                ({"unmet_lease_requirements": [observes]}, f"context prod, {observes}"),
            ]:
                for flag in ["--yes", "--dry-run"]:
                    self.expect_no_change(f"{line} {flag}", 2, words)
            self.doctor = ready
            self.expect(line)
        self.doctor, self.namespace = {"unmet_lease_requirements": ["no aggregator responds"]}, "other"
        self.expect_no_change("leases 86400 -n other", 2, "no aggregator responds")

    def test_a_step_that_is_half_done_still_needs_swimlet(self) -> None:
        ready = self.doctor
        for line in ["grace-period 3m", "leases 200"]:
            self.hosts["c2"].is_up = False
            self.expect(line, 1)
            self.hosts["c2"].is_up, self.doctor = True, None
            self.expect_no_change(line, 2, "#requirements")
            self.doctor = ready
            self.expect(line)
        # Its file is written, but its kubelet has not been restarted.
        self.hosts["w1"].lease, self.doctor = {"leaseDurationSeconds": 40}, None
        self.expect_no_change("leases 200", 2, "#requirements")

    def test_the_way_back_needs_no_swimlet(self) -> None:
        # The defaults are longer than these, and are still the way back.
        self.hosts["w1"].write(CONFIG, {**KUBELET, KEY: 20})
        self.store_kubeadm("v1beta4", [{"name": FLAG, "value": "20s"}])
        ready, self.doctor = self.doctor, None
        for line in ["leases 40", "grace-period default"]:
            self.expect(line)
        self.doctor = ready
        for line in ["grace-period 10m", "leases 86400"]:
            self.expect(line)
        self.doctor = None
        for line in ["leases 200", "grace-period 3m", "leases 40", "grace-period default"]:
            self.expect(line, 0, "Done")
        self.assertEqual(self.running(), [40] * 5)

    def test_a_node_that_is_down_on_the_way_back_must_be_started_or_deleted(self) -> None:
        for line in ["grace-period 10m", "leases 86400"]:
            self.expect(line)
        self.hosts["w1"].is_up, self.doctor = False, None
        self.expect("leases 40", 1, "Start the node, or delete its Node")
        self.expect_no_change("grace-period default", 2, "Not Ready: w1. Start the node, or delete its Node")
        del self.hosts["w1"]
        self.expect("grace-period default")

    def test_kubelets_without_webhooks_keep_their_lease(self) -> None:
        for key, value in {"authentication": {"webhook": {"enabled": False}}, "authorization": {"mode": "Any"}}.items():
            self.setUp()
            self.store("kubelet-config", {**KUBELET, key: value})
            self.expect_no_change("grace-period 3m", 2, "must use webhook")
            self.store("kubelet-config", KUBELET)
            self.expect("grace-period 3m")
            self.hosts["w1"].write(CONFIG, {**KUBELET, key: value})
            self.expect("leases 200", 1, "w1: the kubelet must use webhook")
            self.assertEqual(self.running(), [200, 200, 40, 200, 200])

    def test_no_failed_command_damages_the_cluster_configuration_or_is_reported_as_success(self) -> None:
        self.expect("grace-period 3m")
        wanted, calls, codes = self.stored("kubeadm-config"), self.calls, set()
        for call in range(1, calls + 1):
            with self.subTest(call=call):
                self.setUp()
                original, self.failing_call = self.stored("kubeadm-config"), call
                code = self.main("grace-period 3m")
                codes.add(code)
                self.assertIn(self.stored("kubeadm-config"), [original, wanted])
                has_flag = all(f"--{FLAG}=3m" in self.hosts[name].command() for name in ["c1", "c2"])
                self.assertEqual(code == 0, has_flag and self.stored("kubeadm-config") == wanted, self.output)
        self.assertEqual(codes, {0, 1, 2})

    def test_kubeadm_1_30_keeps_its_map_of_flags(self) -> None:
        for arguments in [{"profiling": "false"}, {}]:
            self.store_kubeadm("v1beta3", arguments or None)
            self.expect("grace-period 3m")
            stored = self.stored("kubeadm-config")["controllerManager"]
            self.assertEqual(stored, {"extraArgs": {**arguments, FLAG: "3m"}})

    def test_kubelets_that_read_another_file_are_not_restarted(self) -> None:
        self.expect("grace-period 3m")
        self.hosts["c2"].config_flag = "/etc/kubernetes/kubelet-config.yaml"
        for line in ["leases 200", "grace-period 10m"]:
            self.expect_no_change(line, 2, "reads /etc/kubernetes/kubelet-config.yaml")

    def test_a_host_of_the_same_name_in_another_cluster_is_not_changed(self) -> None:
        for host in self.hosts.values():
            (host.root / "boot_id").write_text("another\n")
        self.expect_no_change("grace-period 3m", 2, "another boot ID")

    def test_a_kubelet_that_ignores_the_setting_gets_three_tries(self) -> None:
        self.expect("grace-period 3m")
        self.hosts["w1"].drop_in = 40
        self.expect("leases 200", 1, "w1: after 60 s, its Lease still lasts 40 s")
        self.assertEqual(self.restarts(), [1, 1, 3, 1, 1])

    def test_a_dead_node_is_listed_and_the_next_run_changes_only_it(self) -> None:
        self.expect("grace-period 3m")
        self.hosts["w1"].is_up = False
        self.expect("leases 200", 1, "again:\n  w1: ssh failed: No route to host")
        self.assertEqual(self.running(), [200, 200, 40, 200, 200])
        self.hosts["w1"].is_up = True
        self.expect("leases 200")
        self.assertEqual(self.restarts(), [1] * 5)
        self.expect_no_change("leases 200", 0, "Already done")

    def test_bad_arguments_are_refused(self) -> None:
        self.expect("grace-period 10m")
        for line in ["", "leases", "leases 200s", "leases 0", "leases 200 -l ''", "grace-period 180", "slow"]:
            self.expect_no_change(line, 2, "usage:")
        self.expect_no_change("leases 200 -l pool=none", 2, "no Node matches")

    def test_a_cluster_without_control_plane_nodes_is_refused(self) -> None:
        del self.hosts["c1"], self.hosts["c2"]
        self.expect_no_change("grace-period 3m", 2, "no Node has the label")

    def test_other_clusters_that_it_does_not_understand_are_refused(self) -> None:
        external = [{"name": "node-liveness-source", "value": "external"}]
        for words, change in {
            "Cluster API": lambda: self.hosts["w1"].annotations.update({"cluster.x-k8s.io/machine": "m"}),
            "not found": lambda: self.maps.pop("kubeadm-config"),
            "no objects": lambda: self.maps["kubeadm-config"]["data"].clear(),
            "unknown version": lambda: self.store_kubeadm("v1", []),
            "c2 must have": lambda: self.hosts["c2"].labels.clear(),
            "leaves detection": lambda: self.store_kubeadm("v1beta4", external),
        }.items():
            self.setUp()
            change()
            self.expect_no_change("grace-period 3m", 2, words)

    def test_before_1_35_the_next_node_waits_for_the_pods(self) -> None:
        self.expect("grace-period 3m")
        self.hosts["w1"].minor, self.hosts["w1"].pod_unready_for = 34, 45
        self.expect("leases 200")
        self.assertGreaterEqual(self.hosts["w2"].restarts[0], self.hosts["w1"].restarts[0] + 45)
        self.hosts["w1"].pod_unready_for = 1000
        self.now += 1000
        self.expect("leases 40", 1, "pods are not Ready again: a/w1")

    def test_an_unsafe_order_is_refused(self) -> None:
        self.expect_no_change("leases 200", 2, "first run `grace-period 3m`")
        self.hosts["c2"].is_up = False
        self.expect("grace-period 3m", 1)
        self.expect_no_change("leases 200", 2, "too short in c2:")
        self.hosts["c2"].is_up = True
        self.expect("grace-period 3m")
        self.expect_no_change("leases 86400", 2, "first run `grace-period 10m`")
        self.expect("leases 200")
        self.expect_no_change("grace-period default", 2, "the ConfigMap kubelet-config: first run `leases 40`")
        self.expect("leases 40")
        self.hosts["w3"].lease = None
        self.expect_no_change("grace-period default", 2, "missing in w3:")
        self.store_kubeadm("v1beta4", [])
        self.expect_no_change("leases 200", 2, "too short in the ConfigMap kubeadm-config:")

    def test_before_1_34_the_duration_in_a_lease_is_not_believed(self) -> None:
        old = self.hosts["w1"]
        old.minor = 33
        self.expect("grace-period 3m")
        old.write(CONFIG, {**KUBELET, KEY: 200})
        old.restart_kubelet(0)
        for old.serves_configz, old.is_up in [(True, True), (False, False), (False, True)]:
            self.expect_no_change("grace-period default", 2, "missing in w1")
        self.expect("leases 200")
        self.assertEqual((old.lease or {})["leaseDurationSeconds"], 200)

    def test_leases_stay_on_where_status_reports_are_rare(self) -> None:
        self.expect("grace-period 10m")
        self.hosts["w1"].write(CONFIG, {**KUBELET, "nodeStatusReportFrequency": "1h0m0s"})
        self.expect("leases 86400", 1, "so it needs its Lease")
        self.assertEqual(self.hosts["w1"].running, 40)

    def test_it_stops_when_its_change_breaks_nodes(self) -> None:
        self.hosts["c1"].starts = False
        self.expect("grace-period 3m", 1, "c2: not tried")
        self.assertNotIn(f"--{FLAG}=3m", self.hosts["c2"].command())
        self.hosts["c1"].starts = True
        self.expect("grace-period 3m")
        for host in self.hosts.values():
            host.starts = False
        self.expect("leases 200", 1, "w2: not tried")
        self.assertEqual(self.restarts(), [3, 3, 3, 0, 0])

    def test_a_broken_transfer_replaces_no_file(self) -> None:
        self.cuts_transfers = True
        self.expect("grace-period 3m", 1)
        self.assertEqual(self.hosts["c1"].command(), ["kube-controller-manager", "--leader-elect=true"])

    def test_it_shows_its_plan_and_acts_only_when_confirmed(self) -> None:
        plan = "restart the controller manager, one node at a time: c1, c2"
        self.expect_no_change("grace-period 3m --dry-run", 0, plan)
        for self.answer in ["n\n", ""]:
            self.expect_no_change("grace-period 3m", 2, plan)
        self.expect("grace-period 3m --yes", 0, plan)

    def test_it_saves_what_it_replaces(self) -> None:
        manifest = self.hosts["c1"].read(MANIFEST)
        expected = {"configmap-kubeadm-config": self.stored("kubeadm-config"), "node-c1": manifest, "node-c2": manifest}
        self.expect("grace-period 3m")
        saved = {path.stem: json.loads(path.read_text()) for path in Path().glob("kubeadm-leases-*/*")}
        self.assertEqual(saved, expected)

    def test_selectors_and_labels_choose_the_nodes(self) -> None:
        self.expect("grace-period 3m")
        self.hosts["w1"].labels["pool"] = "test"
        self.expect("leases 200 --selector pool=test")
        self.assertEqual((self.running(), self.stored("kubelet-config")), ([40, 40, 200, 40, 40], KUBELET))
        for name in ["w1", "w2"]:
            self.hosts[name].labels["keep-lease"] = "true"
        self.hosts["w3"].labels["kubernetes.io/os"], self.hosts["w3"].is_up = "windows", False
        self.expect("leases 200", 1, "w1: it must keep the default Lease")
        self.assertEqual(self.running(), [200, 200, 200, 40, 40])
        self.expect("leases 40")
        self.assertEqual(self.running(), [40] * 5)


if __name__ == "__main__":
    unittest.main()
