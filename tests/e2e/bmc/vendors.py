"""Mocks of Proxmox VE and of Shelly Gen2 plugs, for the machines of redfish.py and with the same files.

Usage: vendors.py FOLDER ADDRESS PORT PASSWORD MACHINE...   a MACHINE is the name of its files, and its UUID

    TCP PORT       a Proxmox VE host, over TLS. Machine n is the VM 101+n.
    TCP PORT+1+n   the plug of machine n, whose MAC address is the end of the UUID

They only report the power. The fencer's own tests have mocks that switch it.
"""

import hashlib
import json
import re
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

folder, address, port, password = Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4]
machines = sys.argv[5:]
NONCE = "60dc59c6"


def is_on(machine):
    return (folder / f"{machine}.power").read_text() == "1"


def sha256(*parts):
    return hashlib.sha256(":".join(parts).encode()).hexdigest()


class Handler(BaseHTTPRequestHandler):
    def reply(self, code, answer, challenge=None):
        text = json.dumps(answer).encode()
        self.send_response(code)
        if challenge:
            self.send_header("WWW-Authenticate", challenge)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)


class Proxmox(Handler):
    def do_GET(self):
        if self.headers["Authorization"] != f"PVEAPIToken=swimlet@pve!fencer={password}":
            return self.reply(401, None)
        listing = []
        data = {"/cluster/status": [{"type": "cluster", "quorate": 1}], "/cluster/resources?type=vm": listing}
        for vmid, machine in enumerate(machines, 101):
            # The listing lags behind a crash.
            listing.append({"type": "qemu", "vmid": vmid, "node": f"pve{vmid % 2}", "status": "running"})
            path = f"/nodes/pve{vmid % 2}/qemu/{vmid}"
            data[f"{path}/config?current=1"] = {"smbios1": f"uuid={machine}"}
            data[f"{path}/status/current"] = {"vmid": vmid, "status": "running" if is_on(machine) else "stopped"}
            data[f"/access/permissions?path=/vms/{vmid}"] = {f"/vms/{vmid}": {"VM.Audit": 1, "VM.PowerMgmt": 1}}
        found = data.get(self.path.removeprefix("/api2/json"))
        self.reply(501 if found is None else 200, {"data": found})


class Shelly(Handler):
    def do_GET(self):
        machine = machines[self.server.server_address[1] - port - 1]
        realm = f"shellyplugsg3-{machine[-12:]}"
        login = dict(re.findall(r'(\w+)="?([^",]*)', self.headers.get("Authorization", "")))
        counts = login.get("nc", ""), login.get("cnonce", "")
        expected = sha256(sha256("admin", realm, password), NONCE, *counts, "auth", sha256("GET", self.path))
        if login.get("response") != expected:
            return self.reply(401, None, f'Digest qop="auth", realm="{realm}", nonce="{NONCE}", algorithm=SHA-256')
        switch = {"id": 0, "output": is_on(machine), "apower": 45.0 if is_on(machine) else 0.0}
        found = {
            "/rpc/Shelly.GetStatus": {"switch:0": switch, "sys": {"mac": machine[-12:]}},
            "/rpc/Switch.GetConfig?id=0": {"id": 0, "initial_state": "restore_last", "auto_on": False},
        }.get(self.path)
        self.reply(404 if found is None else 200, found)


for number in range(len(machines)):
    plug = ThreadingHTTPServer((address, port + 1 + number), Shelly)
    threading.Thread(target=plug.serve_forever, daemon=True).start()
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(folder / "tls.crt", folder / "tls.key")
server = ThreadingHTTPServer((address, port), Proxmox)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
