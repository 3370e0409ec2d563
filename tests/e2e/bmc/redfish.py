"""Runs sushy-tools' emulator for the machines of a test cluster.

Usage: redfish.py FOLDER ADDRESS PORT PASSWORD

The power state of a machine is in FOLDER/UUID.power. A command goes into FOLDER/UUID.request,
and the test carries it out. FOLDER/UUID.fault may name a fault:

    silent        never answers
    slow          answers Off, after the fencer's timeout
    GET CODE      answers Off, with this HTTP status
    POST CODE     rejects commands with this HTTP status
    PoweringOff   accepts commands, and stays in this state
"""

import sys
import time
from pathlib import Path

import bcrypt
import flask
from sushy_tools.emulator import main, memoize
from sushy_tools.emulator.resources.systems.fakedriver import FakeDriver

folder, (address, port, password) = Path(sys.argv[1]), sys.argv[2:]


@main.app.before_request
def begin_fault():
    path = folder / f"{(flask.request.view_args or {}).get('identity')}.fault"
    flask.g.fault = path.read_text() if path.exists() else ""
    time.sleep({"silent": 3600, "slow": 12}.get(flask.g.fault, 0))


@main.app.after_request
def set_status(response):
    method, _, code = flask.g.get("fault", "").partition(" ")
    if method == flask.request.method:
        response.status_code = int(code)
    return response


def get_power_state(_driver, uuid):
    if flask.g.fault == "PoweringOff":
        return "PoweringOff"
    lies = flask.g.fault.startswith(("slow", "GET"))
    return "On" if (folder / f"{uuid}.power").read_text() == "1" and not lies else "Off"


def set_power_state(_driver, uuid, state):
    if not flask.g.fault:
        (folder / f"{uuid}.request").write_text({"On": "1", "ForceOff": "0"}[state])


class InMemory(dict):
    """Replaces the SQLite stores. Two first requests at once would both create one, and one would get HTTP 500."""

    def make_permanent(self, _folder: str, _name: str) -> None:
        pass


memoize.PersistentDict = InMemory
FakeDriver.get_power_state = get_power_state
FakeDriver.set_power_state = set_power_state

(folder / "users").write_bytes(b"admin:" + bcrypt.hashpw(password.encode(), bcrypt.gensalt(4)))
systems = [
    {"uuid": path.stem, "name": f"machine-{index}", "power_state": "On", "nics": []}
    for index, path in enumerate(folder.glob("*.power"))
]
settings = {
    "FAKE_SYSTEMS": systems,
    "AUTH_FILE": str(folder / "users"),
    "SSL_CERT": str(folder / "tls.crt"),
    "SSL_KEY": str(folder / "tls.key"),
}
config = folder / "sushy.conf"
config.write_text("".join(f"SUSHY_EMULATOR_{key} = {value!r}\n" for key, value in settings.items()))
sys.argv[1:] = ["--fake", "--config", str(config), "--interface", address, "--port", port]
main.main()
