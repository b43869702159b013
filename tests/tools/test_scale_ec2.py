"""Tests scripts/scale on EC2, with the real `aws` command against moto's mock server.

It covers API failures, and checks that no instance is ever left running. The module runs in a network namespace that
has only loopback, and rewrites every address in moto's responses to a loopback address, so it cannot reach a real
cloud. A fake ssh runs the commands on this machine, and the mock server also stands in for the service that reports
this machine's public address. The Python environment of the tests must also have awscli and moto[server].
"""

import functools
import io
import os
import re
import signal
import subprocess
import sys
import threading
import urllib.parse
from pathlib import Path

import pytest
from support.processes import Process
from support.programs import DHT
from support.waiting import until

pytestmark = [pytest.mark.by_hand, pytest.mark.usefixtures("own_network")]

REGION = "eu-central-1"
KEYS = {"aws_access_key_id": "made-up", "aws_secret_access_key": "made-up"}
SECONDS_MAX = 180
CALLER = "127.1.2.3"
PRICE = '{"terms": {"OnDemand": {"a": {"priceDimensions": {"b": {"pricePerUnit": {"USD": "0.4000000000"}}}}}}}'
ERROR = "<Response><Errors><Error><Code>{}</Code><Message>As asked for.</Message></Error></Errors></Response>"

SCENARIO = """question = "Does it run?"
load = { by = "client", count = 50 }
step = [{ nodes = 1 }]
"""

# A fake ssh. It skips the options and the destination, and runs the command locally. If the file $HOME/ssh contains
# `never`, the fake fails instead. If the file contains `hangs`, the fake hangs.
SSH = """#!/bin/bash
echo "$*" >> "$HOME/ssh.log"
case $(cat "$HOME/ssh") in never) exit 255;; hangs) exec sleep 60;; esac
while [[ $1 == -* ]]; do case $1 in -[ioplFESWLRDJ]) shift 2;; *) shift;; esac; done
shift
exec sh -c "$*"
"""


class Cloud:
    """moto's server, with injected errors and delays."""

    def __init__(self):
        from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
        from werkzeug.serving import WSGIRequestHandler, make_server

        class Silent(WSGIRequestHandler):
            def log_request(self, *_):
                pass

        self.moto = DomainDispatcherApplication(create_backend_app)
        self.errors = {}  # for each action, the error codes to return before it succeeds
        self.silent = set()  # actions that take effect but whose first response is withheld
        self.has_prices = True
        self.ids = set()  # the instances started through this object; all objects share moto's state
        self.asked = []
        self.parameters = {}  # for each action, the parameters of its last call
        self.groups = set()  # the security groups that were created through this object and still exist
        self.blind_searches = 0  # the number of searches by tag that will miss the instances
        self.has_ended = threading.Event()
        self.server = make_server("127.0.0.1", 0, self.answer, threaded=True, request_handler=Silent)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def answer(self, environ, start):
        if environ["PATH_INFO"] == "/address":
            self.asked.append("address")
            start("200 OK", [])
            return [f"{CALLER}\n".encode()]
        body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
        environ["wsgi.input"] = io.BytesIO(body)
        if "PriceListService" in environ.get("HTTP_X_AMZ_TARGET", ""):
            start("200 OK" if self.has_prices else "400 Bad Request", [("Content-Type", "application/x-amz-json-1.1")])
            prices = '{"PriceList": ["' + PRICE.replace('"', '\\"') + '"]}'
            return [(prices if self.has_prices else '{"__type": "AccessDeniedException"}').encode()]
        parameters = dict(urllib.parse.parse_qsl(body.decode()))
        action = parameters.get("Action", "")
        self.parameters[action] = parameters
        if action == "DescribeInstances" and "Filter.1.Name" in parameters and self.blind_searches:
            self.blind_searches -= 1
            start("200 OK", [("Content-Type", "text/xml")])
            return [b"<DescribeInstancesResponse><reservationSet/></DescribeInstancesResponse>"]
        self.asked.append(action)
        if self.errors.get(action):
            code = self.errors[action].pop(0)
            is_client_error = code.startswith(("Invalid", "Dependency"))
            start("400 Bad Request" if is_client_error else "503 Service Unavailable", [("Content-Type", "text/xml")])
            return [ERROR.format(code).encode()]
        answer = []
        chunks = self.moto(environ, lambda *status: answer.append(status))
        text = re.sub(rb"\b\d+(\.\d+\.\d+\.\d+)\b", rb"127\1", b"".join(chunks))
        if action == "RunInstances":
            self.ids |= set(re.findall(r"<instanceId>(.*?)</instanceId>", text.decode()))
        if action == "CreateSecurityGroup":
            self.groups |= set(re.findall(r"<groupId>(.*?)</groupId>", text.decode()))
        if action == "DeleteSecurityGroup" and answer[0][0].startswith("200"):
            self.groups.discard(parameters["GroupId"])
        if action in self.silent:
            self.silent.remove(action)
            self.has_ended.wait(SECONDS_MAX)
        status, headers, *_ = answer[0]
        start(status, [(name, value) for name, value in headers if name.lower() != "content-length"])
        return [text]

    def running(self, states=("pending", "running")):
        from moto.backends import get_backend

        accounts = get_backend("ec2").values()
        machines = [each for account in accounts for each in account[REGION].all_instances()]
        return [each.id for each in machines if each.id in self.ids and each._state.name in states]


@pytest.fixture
def cloud(scale_program, own_network, tmp_path):
    """An empty mock cloud, whose `environment` has the variables with which a program reaches it.

    Afterwards, the fixture checks that no instance, security group or ssh key is left.
    """
    routes = Path("/proc/thread-self/net/route").read_text().splitlines()[1:]
    assert not routes, f"a real cloud could be reached: {routes}"
    cloud = Cloud()
    cloud.home, cloud.program = tmp_path, scale_program
    (tmp_path / "ssh").write_text("works")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/ssh").write_text(SSH)
    (tmp_path / "bin/ssh").chmod(0o755)
    cloud.environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
        "PATH": f"{tmp_path / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(tmp_path),
        "TMPDIR": str(tmp_path),
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{cloud.server.server_port}",
        **{name.upper(): value for name, value in KEYS.items()},
        "AWS_DEFAULT_REGION": REGION,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_MAX_ATTEMPTS": "3",
    }
    yield cloud
    try:
        until(lambda: not cloud.running(), "the end of all instances", SECONDS_MAX)
        until(lambda: not list(tmp_path.glob("ringwise-ec2-*")), "the removal of the run's key", SECONDS_MAX)
        assert not cloud.groups
    finally:
        cloud.has_ended.set()
        cloud.server.shutdown()


def start(cloud, *words, yes=True):
    """Starts a run with one node and one client in this cloud."""
    (cloud.home / "small.toml").write_text(SCENARIO)
    words = ["run", cloud.home / "small.toml", "--on", "ec2", "--machine-type", "c7i.large", "--program", DHT, *words]
    words += ["--address-service", cloud.environment["AWS_ENDPOINT_URL"] + "/address"]
    words += ["--save", cloud.home / "found"] + (["--yes"] if yes else [])
    return scale(cloud, *words)


def scale(cloud, *words):
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return Process([cloud.program, *words], env=cloud.environment, text=True, start_new_session=True, **pipes)


def output_of(process, status=1):
    text = process.communicate(timeout=SECONDS_MAX)[0]
    assert process.returncode == status, (process.returncode, text)
    return text


PLAN = [
    "2 × c7i.large (physical cores each: 1)",
    "$0.80 an hour",
    "aws pricing",
    "aws ec2 run-instances",
    "aws ec2 terminate-instances",
]


@pytest.mark.parametrize(
    ("options", "has_prices", "status", "expected"),
    [
        ("--yes --dry-run", True, 0, PLAN),
        ("--yes --price 1 --price-limit 1.5", False, 1, ["more than --price-limit 1.5"]),
        ("--price 1", False, 1, ["$2.00", "by --price", "nothing was done"]),
    ],
    ids=["dry run", "limit", "unconfirmed"],
)
def test_the_plan_shows_its_cost(cloud, options, has_prices, status, expected):
    cloud.has_prices = has_prices
    text = output_of(start(cloud, *options.split(), yes=False), status)
    assert all(words in text for words in expected), text
    assert set(cloud.asked) == {"DescribeInstanceTypes"}


def test_a_run_starts_and_terminates_instances(cloud):
    cloud.errors["RunInstances"] = ["RequestLimitExceeded", "RequestLimitExceeded"]
    text = output_of(start(cloud), status=0)
    assert cloud.asked.count("RunInstances") == 3 and len(cloud.running(["terminated"])) == 2, (cloud.asked, text)
    assert (cloud.home / "found/report.html").exists(), text
    launch, rules = cloud.parameters["RunInstances"], cloud.parameters["AuthorizeSecurityGroupIngress"]
    assert (launch["CpuOptions.CoreCount"], launch["CpuOptions.ThreadsPerCore"]) == ("1", "1"), launch
    assert launch["SecurityGroupId.1"] == rules["GroupId"] == rules["IpPermissions.2.Groups.1.GroupId"]
    ssh = [rules[f"IpPermissions.1.{name}"] for name in ("FromPort", "ToPort", "IpRanges.1.CidrIp")]
    assert ssh == ["22", "22", f"{CALLER}/32"], rules


def test_a_lack_of_capacity_is_explained(cloud):
    cloud.errors["RunInstances"] = ["InsufficientInstanceCapacity"] * 9
    assert "too few machines of this type are free" in output_of(start(cloud))


def test_an_unreachable_instance_is_explained(cloud):
    (cloud.home / "ssh").write_text("never")
    assert "was not reachable by ssh within 1 s" in output_of(start(cloud, "--answers-within", "1"))


def test_resources_that_are_not_yet_visible_are_used_and_removed(cloud):
    cloud.blind_searches = 1000
    cloud.errors = {
        "AuthorizeSecurityGroupIngress": ["InvalidGroup.NotFound"],
        "RunInstances": ["InvalidGroup.NotFound"],
        "TerminateInstances": ["InvalidInstanceID.NotFound"] * 2,
        "DeleteSecurityGroup": ["DependencyViolation"],
    }
    output_of(start(cloud, "--ssh-from", "127.5.0.0/16"), status=0)
    assert not any(cloud.errors.values()) and not cloud.running() and "address" not in cloud.asked, cloud.asked
    assert cloud.parameters["AuthorizeSecurityGroupIngress"]["IpPermissions.1.IpRanges.1.CidrIp"] == "127.5.0.0/16"


def interrupt(process):
    os.killpg(process.pid, signal.SIGINT)


@pytest.mark.parametrize(
    ("end", "phase", "silent", "blind_searches"),
    [
        (interrupt, Cloud.running, "RunInstances", 0),
        (Process.kill, Cloud.running, "RunInstances", 3),
        (interrupt, lambda cloud: cloud.groups, "CreateSecurityGroup", 0),
        (interrupt, lambda cloud: "DescribeInstances" in cloud.asked, "DescribeInstances", 0),
        (interrupt, lambda cloud: (cloud.home / "ssh.log").exists(), "", 0),
    ],
    ids=["launch", "killed at launch", "security group", "waiting", "ssh"],
)
def test_no_instance_is_left_after_an_interrupt_in_any_phase(cloud, end, phase, silent, blind_searches):
    (cloud.home / "ssh").write_text("hangs")
    cloud.silent, cloud.blind_searches = {silent}, blind_searches
    process = start(cloud)
    until(lambda: phase(cloud), "the phase", SECONDS_MAX)
    process.stdout.close()  # as if Ctrl-C had also ended the program that reads the output
    end(process)
    process.wait(timeout=SECONDS_MAX)


def test_a_sweep_terminates_only_tagged_instances(cloud):
    import boto3

    ec2 = boto3.client("ec2", REGION, endpoint_url=cloud.environment["AWS_ENDPOINT_URL"], **KEYS)
    start_one = functools.partial(ec2.run_instances, ImageId="ami-any", MinCount=1, MaxCount=1)
    other = start_one()["Instances"][0]["InstanceId"]
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "ringwise-run", "Value": "killed"}]}]
    left = start_one(TagSpecifications=tags)["Instances"][0]["InstanceId"]
    tags[0]["ResourceType"] = "security-group"
    ec2.create_security_group(GroupName="left", Description="left", TagSpecifications=tags)
    assert left in output_of(scale(cloud, "sweep", "--on", "ec2", "--yes"), status=0)
    assert cloud.running() == [other]
    ec2.terminate_instances(InstanceIds=[other])
