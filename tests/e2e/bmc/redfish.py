"""Runs sushy-tools' emulator for the machines of a test cluster.

Usage: redfish.py FOLDER ADDRESS PASSWORD

The power state of a machine is in FOLDER/UUID.power. A command goes into FOLDER/UUID.request,
and the test carries it out.
"""

import sys
from pathlib import Path

import bcrypt
from sushy_tools.emulator import main
from sushy_tools.emulator.resources.systems.fakedriver import FakeDriver

folder, address, password = Path(sys.argv[1]), sys.argv[2], sys.argv[3]


def get_power_state(_driver, uuid):
    return "On" if (folder / f"{uuid}.power").read_text() == "1" else "Off"


def set_power_state(_driver, uuid, state):
    (folder / f"{uuid}.request").write_text({"On": "1", "ForceOff": "0"}[state])


FakeDriver.get_power_state = get_power_state
FakeDriver.set_power_state = set_power_state

(folder / "users").write_bytes(b"admin:" + bcrypt.hashpw(password.encode(), bcrypt.gensalt(4)))
systems = [
    {"uuid": path.stem, "name": f"machine-{index}", "power_state": "On", "nics": []}
    for index, path in enumerate(folder.glob("*.power"))
]
settings = {
    "FAKE_SYSTEMS": systems,
    "STATE_DIR": str(folder / "state"),
    "AUTH_FILE": str(folder / "users"),
    "SSL_CERT": str(folder / "tls.crt"),
    "SSL_KEY": str(folder / "tls.key"),
}
config = folder / "sushy.conf"
config.write_text("".join(f"SUSHY_EMULATOR_{key} = {value!r}\n" for key, value in settings.items()))
sys.argv[1:] = ["--fake", "--config", str(config), "--interface", address, "--port", "8443"]
main.main()
