#!/usr/bin/python3
"""systemctl for a machine without systemd. It runs a unit's command with the unit's user and environment.

It applies no sandboxing. Nor does it restart a service, so that the rehearsal notices an exit.
"""

import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

TIMEOUT = 120


class Service:
    def __init__(self, name: str) -> None:
        self.name = name.removesuffix(".service")
        self.pid_file = Path(f"/run/{self.name}.pid")
        self.enabled_file = Path(f"/run/{self.name}.enabled")

    def settings(self, key: str) -> list[str]:
        unit = Path(f"/usr/lib/systemd/system/{self.name}.service").read_text()
        return [line.partition("=")[2] for line in unit.splitlines() if line.startswith(key + "=")]

    def environment(self) -> dict[str, str]:
        lines = " ".join(self.settings("Environment")).replace("%l", socket.gethostname()).split()
        for file in self.settings("EnvironmentFile"):
            lines += Path(file.removeprefix("-")).read_text().splitlines()
        pairs = [line.split("=", 1) for line in lines if line and not line.startswith("#")]
        return {name: value.strip('"') for name, value in pairs}

    def is_active(self) -> bool:
        return self.pid_file.exists() and Path("/proc", self.pid_file.read_text()).exists()

    def start(self, block: bool) -> None:
        if self.is_active():
            return
        [user], [command] = self.settings("User"), self.settings("ExecStart")
        for directory in self.settings("StateDirectory"):
            subprocess.run(["install", "-d", "-m", "700", "-o", user, f"/var/lib/{directory}"], check=True)
        environment = self.environment()
        notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        awaits_ready = block and self.settings("Type") == ["notify"]
        if awaits_ready:
            notifications.bind(f"\0{self.name}")
            notifications.settimeout(TIMEOUT)
            environment["NOTIFY_SOCKET"] = f"@{self.name}"
        with open(f"/var/log/{self.name}.log", "ab") as log:
            process = subprocess.Popen(["/bin/sh", "-c", f"exec {command}"], env=environment, cwd="/",
                                       user=user, group=user, extra_groups=[], umask=0o077,
                                       stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.pid_file.write_text(str(process.pid))
        while awaits_ready and b"READY=1" not in notifications.recv(4096):
            pass

    def stop(self, how: signal.Signals) -> None:
        if self.is_active():
            os.kill(int(self.pid_file.read_text()), how)
        deadline = time.monotonic() + TIMEOUT
        while self.is_active():
            if time.monotonic() > deadline:
                sys.exit(f"{self.name} does not stop")
            time.sleep(0.05)


def main() -> None:
    flags = [word for word in sys.argv[1:] if word.startswith("-")]
    verb, *names = [word for word in sys.argv[1:] if word not in flags]
    block = "--no-block" not in flags
    for service in map(Service, names):
        if verb == "is-active":
            sys.exit(not service.is_active())
        elif verb == "is-enabled":
            sys.exit(not service.enabled_file.exists())
        elif verb == "enable" and "--now" in flags:
            service.enabled_file.touch()
            service.start(block)
        elif verb == "start":
            service.start(block)
        elif verb == "restart" or (verb == "try-restart" and service.is_active()):
            service.stop(signal.SIGTERM)
            service.start(block)
        elif verb == "stop":
            service.stop(signal.SIGTERM)
        elif verb == "kill" and "--signal=KILL" in flags:
            service.stop(signal.SIGKILL)
        elif verb not in ("try-restart", "preset"):
            sys.exit(f"not implemented: {sys.argv}")


main()
