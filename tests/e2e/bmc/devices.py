"""Mock devices that report Off too early, for the machines of redfish.py and with the same files.

Usage: devices.py FOLDER ADDRESS PORT PASSWORD MACHINE...   a MACHINE is the name of its files

    UDP PORT, PORT+1   two APC rack PDUs (SNMP v1 and v2c). Outlets 2n+1 and 2n+2 feed machine n.
    TCP PORT           vCenter's REST API, and an OpenBMC for each machine

MACHINE.log records the HTTP requests and the switched outlets. MACHINE.fault may name a fault:

    silent      the second PDU does not answer for this machine's outlets
    suspended   vCenter reports SUSPENDED
    slow        OpenBMC takes 4 s for each request
"""

import base64
import json
import socket
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

folder, address, port, password = Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4]
machines = sys.argv[5:]
# OpenBMC holds the power button for up to 15 s.
BUTTON_SECONDS = 12
outlets_off, buttons_held = set(), set()


def is_on(machine):
    return (folder / f"{machine}.power").read_text() == "1"


def fault(machine):
    path = folder / f"{machine}.fault"
    return path.read_text() if path.exists() else ""


def log(machine, line):
    with open(folder / f"{machine}.log", "a") as file:
        print(line, file=file)


def switch(machine, on, wait=True):
    (folder / f"{machine}.request").write_text(str(int(on)))
    while wait and is_on(machine) != on:
        time.sleep(0.05)


def encode(tag, value):
    return bytes([tag, 0x82]) + len(value).to_bytes(2, "big") + value


def decode(data):
    """Returns the tags and values of consecutive BER items."""
    items = []
    while data:
        start, length = 2, data[1]
        if length & 0x80:
            start += length & 0x7F
            length = int.from_bytes(data[2:start], "big")
        items.append((data[0], data[start : start + length]))
        data = data[start + length :]
    return items


GET_NEXT, SET, RESPONSE = 0xA1, 0xA3, 0xA2
INTEGER, OID, SEQUENCE, TIME_TICKS, NO_SUCH_INSTANCE = 2, 6, 0x30, 0x43, 0x81
APC = bytes([0x2B, 6, 1, 4, 1, 0x82, 0x3E])
SYS_OBJECT_ID, RACK_PDU = bytes([0x2B, 6, 1, 2, 1, 1, 2, 0]), APC + bytes([1, 3, 4, 5])
SYS_UP_TIME = bytes([0x2B, 6, 1, 2, 1, 1, 3, 0])
# rPDUOutletStatusOutletState and rPDUOutletControlOutletCommand: 1 is on, 2 is off.
OUTLET_COLUMNS = [APC + bytes([1, 1, 12, 3, table, 1, 1, 4]) for table in (5, 3)]


def pdu_value(pdu, operation, oid, value):
    """Returns the answer's tag and value, or None for no answer."""
    if oid == SYS_UP_TIME:
        return TIME_TICKS, b"\x01"
    if oid == SYS_OBJECT_ID:
        return OID, RACK_PDU
    outlet, index = oid[-1], (oid[-1] - 1) // 2
    if oid[:-1] not in OUTLET_COLUMNS or not 0 <= index < len(machines):
        return NO_SUCH_INSTANCE, b""
    machine = machines[index]
    if pdu == 1 and fault(machine) == "silent":
        return None
    if operation == SET:
        on = value == b"\x01"
        log(machine, f"outlet {outlet - 2 * index} {'on' if on else 'off'}")
        (outlets_off.discard if on else outlets_off.add)(outlet)
        if on or {2 * index + 1, 2 * index + 2} <= outlets_off:
            switch(machine, on, wait=False)
    return INTEGER, b"\x02" if outlet in outlets_off else b"\x01"


def serve_pdu(pdu, udp):
    while True:
        packet, peer = udp.recvfrom(2048)
        version, community, (operation, request) = decode(decode(packet)[0][1])
        request_id, _, _, (_, bindings) = decode(request)
        (_, oid), (_, value) = decode(decode(bindings)[0][1])
        # The agent walks only sysObjectID.
        oid = SYS_UP_TIME if operation == GET_NEXT else oid
        answer = pdu_value(pdu, operation, oid, value)
        if answer is None:
            continue
        error = [b"\0", b"\0"]
        # Version 1 has no exception values, and fails the request with noSuchName.
        if version[1] == b"\0" and answer[0] == NO_SUCH_INSTANCE:
            answer, error = (5, b""), [b"\x02", b"\x01"]
        bindings = encode(SEQUENCE, encode(SEQUENCE, encode(OID, oid) + encode(*answer)))
        response = encode(*request_id) + b"".join(encode(INTEGER, it) for it in error) + bindings
        udp.sendto(encode(SEQUENCE, encode(*version) + encode(*community) + encode(RESPONSE, response)), peer)


def vcenter(method, path, machine):
    if path.endswith("/cis/session"):
        return {"value": "session"}
    if method == "POST":
        switch(machine, path.endswith("/start"))
        return {}
    state = "POWERED_ON" if is_on(machine) else "POWERED_OFF"
    state = "SUSPENDED" if fault(machine) == "suspended" else state
    return {"value": [{"vm": machine, "name": machine, "power_state": state}]}


def hold_button(machine):
    time.sleep(BUTTON_SECONDS)
    switch(machine, False)
    buttons_held.discard(machine)


def openbmc(method, path, machine, body):
    time.sleep(4 if fault(machine) == "slow" else 0)
    if method == "POST":
        if json.loads(body)["ResetType"] == "On":
            switch(machine, True)
        elif machine not in buttons_held:
            buttons_held.add(machine)
            threading.Thread(target=hold_button, args=[machine]).start()
        return {}
    system, chassis = (f"/redfish/v1/{kind}/{machine}" for kind in ("Systems", "Chassis"))
    if path == chassis:
        state = "On" if is_on(machine) else "Off"
        return {"ChassisType": "RackMount", "PowerState": state, "Links": {"ComputerSystems": [{"@odata.id": system}]}}
    return {
        "SerialNumber": machine,
        "PowerState": "On" if is_on(machine) and machine not in buttons_held else "Off",
        "Links": {"Chassis": [{"@odata.id": chassis}]},
        "Actions": {"#ComputerSystem.Reset": {"target": f"{system}/Actions/ComputerSystem.Reset"}},
    }


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        machine = next((it for it in machines if it in self.path), None)
        login = "Basic " + base64.b64encode(f"admin:{password}".encode()).decode()
        is_known = self.headers["Authorization"] == login or self.headers["vmware-api-session-id"] == "session"
        if machine:
            log(machine, f"{self.command} {self.path}" if is_known else "rejected")
        if not is_known:
            code, answer = 401, {"value": {"messages": [{"default_message": "Authentication required."}]}}
        elif self.path.startswith("/rest/"):
            code, answer = 200, vcenter(self.command, self.path, machine)
        elif machine:
            code, answer = 200, openbmc(self.command, self.path, machine, body)
        else:
            code, answer = 404, {}
        text = json.dumps(answer).encode()
        self.send_response(code)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_DELETE = answer


for number in (0, 1):
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind((address, port + number))
    threading.Thread(target=serve_pdu, args=[number, listener], daemon=True).start()
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(folder / "tls.crt", folder / "tls.key")
server = ThreadingHTTPServer((address, port), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
