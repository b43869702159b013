"""A Docker Engine of one's own, in a network namespace of its own.

A test says `with Engine() as engine:`; `engine.image(...)` builds an image out of files of this machine, since there
is no registry here. The test must use the fixture `own_network`, so that containers can be reached, and so that the
rules that an engine makes in the packet filter stay in there. At the end everything is gone: containers, mounts, folder.
"""

import http.client
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import tempfile
import urllib.parse

from support.processes import Process
from support.programs import DHT, ROOT
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until

NEEDED = [("dockerd", "docker.io"), ("docker", "docker.io"), ("iptables", "iptables"), ("ip", "iproute2")]
# The programs that the Dockerfile and the entry point of ringwise/dht:redis use.
BASE_PROGRAMS = ["sh", "bash", "chown", "find", "install", "ln", "redis-cli", "setpriv", "true"]
# A seccomp profile that refuses io_uring, as Docker 25 and later do by default.
NO_RING = {
    "defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [
        {
            "names": ["io_uring_setup", "io_uring_enter", "io_uring_register"],
            "action": "SCMP_ACT_ERRNO",
            "errnoRet": 1,
        }
    ],
}


class OverSocket(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("localhost", timeout=WAIT_SECONDS_MAX)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


class Engine:
    """One running `dockerd`."""

    def __enter__(self):
        self.env = {**os.environ, "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin", "DOCKER_BUILDKIT": "0"}
        for program, package in NEEDED:
            assert shutil.which(program, path=self.env["PATH"]), f"missing here: {program}; apt-get install {package}"
        # Not under /tmp, which may lie in memory or on a file system that cannot be laid over another.
        self.folder = tempfile.mkdtemp(prefix="ringwise-engine-", dir="/var/tmp")
        self.socket = f"{self.folder}/socket"
        self.process = None
        try:
            self.serve()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def serve(self):
        """Starts the daemon: at first, or again on what an earlier one left."""
        command = [
            "dockerd", "--data-root", f"{self.folder}/data", "--exec-root", f"{self.folder}/run",
            "--pidfile", f"{self.folder}/pid", "--host", f"unix://{self.socket}", "--bridge", "none",
            "--log-level", "error",
        ]  # fmt: skip
        self.process = Process(command, env=self.env)
        until(lambda: self.process.poll() is not None or self.ask("GET", "/_ping")[0] == 200, "dockerd to answer")
        assert self.process.poll() is None, "dockerd ended"

    def stop(self):
        if self.process and self.process.poll() is None:
            with self.process:
                self.process.terminate()
                self.process.wait(WAIT_SECONDS_MAX)

    def clear(self):
        """Removes all containers, and the networks that tests have created."""
        for each in self.containers():
            self.ask("DELETE", f"/containers/{each['Id']}?force=true")
        self.ask("POST", "/networks/prune")

    def __exit__(self, kind, value, trace):
        self.stop()
        with open("/proc/thread-self/mounts") as file:
            mounts = [line.split()[1] for line in file]
        for mount in sorted((each for each in mounts if each.startswith(self.folder)), reverse=True):
            subprocess.run(["umount", "--lazy", mount], capture_output=True)
        shutil.rmtree(self.folder, ignore_errors=True)

    def ask(self, method, path, value=None, body=None):
        """One call: the status, and the answer as JSON, or as it is."""
        connection = OverSocket(self.socket)
        try:
            headers = {"Content-Type": "application/json"}
            if body is not None:
                headers = {"Content-Type": "application/x-tar"}
            elif value is not None:
                body = json.dumps(value)
            connection.request(method, path, body=body, headers=headers)
            answer = connection.getresponse()
            text = answer.read()
            try:
                return answer.status, json.loads(text)
            except ValueError:
                return answer.status, text
        finally:
            connection.close()

    def containers(self, label=None):
        """All of them, or those with a label; also those that do not run."""
        filters = json.dumps({"label": [label]} if label else {})
        status, found = self.ask("GET", f"/containers/json?all=true&filters={urllib.parse.quote(filters)}")
        assert status == 200, found
        return found

    def names(self, label=None):
        return sorted(each["Names"][0].lstrip("/") for each in self.containers(label))

    def networks(self):
        return sorted(each["Name"] for each in self.ask("GET", "/networks")[1])

    def docker(self, *words):
        """The docker command with this engine: its status, and all that it said."""
        return self.run("docker", *words)

    def run(self, *command):
        environment = {**self.env, "DOCKER_HOST": f"unix://{self.socket}"}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=2 * WAIT_SECONDS_MAX)
        return done.returncode, done.stdout + done.stderr

    def base(self, name, **links):
        """Creates a base image from programs of this machine. `links` gives some of them a second name."""
        root = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        for folder in ("etc", "usr/bin", "usr/local/bin"):
            (root / folder).mkdir(parents=True)
        root.chmod(0o755)
        (root / "bin").symlink_to("usr/bin")
        programs = [shutil.copy(shutil.which(program), root / "usr/bin") for program in BASE_PROGRAMS]
        for link, program in links.items():
            (root / "usr/bin" / link).symlink_to(program)
        libraries = set(re.findall(r"(/\S+) \(", subprocess.check_output(["ldd", DHT, *programs], text=True)))
        subprocess.run(["cp", "--parents", "--dereference", *libraries, root], check=True)
        status, output = self.docker("import", shutil.make_archive(root, "tar", root), name)
        assert status == 0, output

    def image(self, name, program, target):
        """Builds an image of `program` and what it is linked with, by the script that users have."""
        script = ROOT / "scripts/image"
        status, said = self.run(str(script), target, "--program", program, "--tag", name)
        assert status == 0, said

    def variant(self, name, of, *words):
        """Builds an image that is another but for what it starts."""
        folder = tempfile.mkdtemp(dir=self.folder)
        pathlib.Path(folder, "Dockerfile").write_text(f"FROM {of}\nCMD {json.dumps(words)}\n")
        status, said = self.docker("build", "--quiet", "--tag", name, folder)
        assert status == 0, said
