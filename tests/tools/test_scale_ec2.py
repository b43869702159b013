"""Tests `measure scale` on EC2, with the real `aws` command against moto's mock server.

It covers API failures, and checks that no instance is ever left running. The script runs in a network namespace that
has only loopback, and rewrites every address in moto's responses to a loopback address, so it cannot reach a real
cloud. A fake ssh runs the commands on this machine, and the mock server also stands in for the service that reports
this machine's public address.
"""

import concurrent.futures
import contextlib
import functools
import io
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

from support.namespaces import unshared
from support.programs import DHT

REGION = "eu-central-1"
KEYS = {"aws_access_key_id": "made-up", "aws_secret_access_key": "made-up"}
SECONDS_MAX = 180
CALLER = "127.1.2.3"
MEASURE = Path(DHT).with_name("measure")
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
            time.sleep(SECONDS_MAX)
        status, headers, *_ = answer[0]
        start(status, [(name, value) for name, value in headers if name.lower() != "content-length"])
        return [text]

    def running(self, states=("pending", "running")):
        from moto.backends import get_backend

        accounts = get_backend("ec2").values()
        machines = [each for account in accounts for each in account[REGION].all_instances()]
        return [each.id for each in machines if each.id in self.ids and each._state.name in states]


@contextlib.contextmanager
def cloud(ssh="works"):
    """Yields an empty mock cloud, whose `environment` has the variables with which a program reaches it.

    Afterwards, checks that no instance, security group or ssh key is left.
    """
    with tempfile.TemporaryDirectory() as folder:
        one, home = Cloud(), Path(folder)
        (home / "ssh").write_text(ssh)
        (home / "bin").mkdir()
        (home / "bin/ssh").write_text(SSH)
        (home / "bin/ssh").chmod(0o755)
        one.environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
            "PATH": f"{home / 'bin'}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": folder,
            "TMPDIR": folder,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{one.server.server_port}",
            **{name.upper(): value for name, value in KEYS.items()},
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_MAX_ATTEMPTS": "3",
        }
        one.home = home
        yield one
        until(lambda: not one.running(), "no machine runs")
        until(lambda: not list(home.glob("ringwise-ec2-*")), "the run's key is removed")
        assert not one.groups, one.groups
        one.server.shutdown()


def until(holds, what):
    end = time.monotonic() + SECONDS_MAX
    while not holds():
        assert time.monotonic() < end, f"not within {SECONDS_MAX} s: {what}"
        time.sleep(0.05)


def start(one, *words, yes=True):
    """Starts a run with one node and one client in this cloud."""
    (one.home / "small.toml").write_text(SCENARIO)
    words = [
        "run",
        one.home / "small.toml",
        "--on",
        "ec2",
        "--machine-type",
        "c7i.large",
        "--program",
        DHT,
        *words,
    ]
    words += ["--address-service", one.environment["AWS_ENDPOINT_URL"] + "/address"]
    words += ["--save", one.home / "found"] + (["--yes"] if yes else [])
    return scale(one, *words)


def scale(one, *words):
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen([MEASURE, "scale", *words], env=one.environment, text=True, start_new_session=True, **pipes)


def output_of(process, status=1):
    text = process.communicate(timeout=SECONDS_MAX)[0]
    assert process.returncode == status, (process.returncode, text)
    return text


def test_the_plan_shows_its_cost():
    def check(expected, status, *options, yes=True, has_prices=True):
        with cloud() as one:
            one.has_prices = has_prices
            text = output_of(start(one, *options, yes=yes), status)
            assert all(words in text for words in expected), text
            assert set(one.asked) == {"DescribeInstanceTypes"}, one.asked

    listed = [
        "2 × c7i.large (physical cores each: 1)",
        "$0.80 an hour",
        "aws pricing",
        "aws ec2 run-instances",
        "aws ec2 terminate-instances",
    ]
    together(
        lambda: check(listed, 0, "--dry-run"),
        lambda: check(["more than --price-limit 1.5"], 1, "--price", "1", "--price-limit", "1.5", has_prices=False),
        lambda: check(["$2.00", "by --price", "nothing was done"], 1, "--price", "1", yes=False, has_prices=False),
    )


def test_a_run_starts_and_terminates_instances_or_explains_the_failure():
    def works():
        with cloud() as one:
            one.errors["RunInstances"] = ["RequestLimitExceeded", "RequestLimitExceeded"]
            text = output_of(start(one), status=0)
            assert one.asked.count("RunInstances") == 3 and len(one.running(["terminated"])) == 2, (one.asked, text)
            assert (one.home / "found/report.html").exists(), text
            launch, rules = one.parameters["RunInstances"], one.parameters["AuthorizeSecurityGroupIngress"]
            assert (launch["CpuOptions.CoreCount"], launch["CpuOptions.ThreadsPerCore"]) == ("1", "1"), launch
            assert launch["SecurityGroupId.1"] == rules["GroupId"] == rules["IpPermissions.2.Groups.1.GroupId"]
            ssh = [rules[f"IpPermissions.1.{name}"] for name in ("FromPort", "ToPort", "IpRanges.1.CidrIp")]
            assert ssh == ["22", "22", f"{CALLER}/32"], rules

    def fails(words, *options, ssh="works", **errors):
        with cloud(ssh) as one:
            one.errors = {action: [code] * 9 for action, code in errors.items()}
            text = output_of(start(one, *options))
            assert words in text, text

    together(
        works,
        lambda: fails("too few machines of this type are free", RunInstances="InsufficientInstanceCapacity"),
        lambda: fails("was not reachable by ssh within 1 s", "--answers-within", "1", ssh="never"),
    )


def test_resources_that_are_not_yet_visible_are_used_and_removed():
    with cloud() as one:
        one.blind_searches = 1000
        one.errors = {
            "AuthorizeSecurityGroupIngress": ["InvalidGroup.NotFound"],
            "RunInstances": ["InvalidGroup.NotFound"],
            "TerminateInstances": ["InvalidInstanceID.NotFound"] * 2,
            "DeleteSecurityGroup": ["DependencyViolation"],
        }
        output_of(start(one, "--ssh-from", "127.5.0.0/16"), status=0)
        assert not any(one.errors.values()) and not one.running() and "address" not in one.asked, one.asked
        assert one.parameters["AuthorizeSecurityGroupIngress"]["IpPermissions.1.IpRanges.1.CidrIp"] == "127.5.0.0/16"


def test_no_instance_is_left_after_an_interrupt_in_any_phase():
    def ends(end, phase, silent="", blind_searches=0):
        with cloud("hangs") as one:
            one.silent = {silent}
            one.blind_searches = blind_searches
            process = start(one)
            until(lambda: phase(one), "the phase is reached")
            process.stdout.close()  # as if Ctrl-C had also ended the program that reads the output
            end(process)
            process.wait(timeout=SECONDS_MAX)

    def interrupt(process):
        os.killpg(process.pid, signal.SIGINT)

    together(
        lambda: ends(interrupt, lambda one: one.running(), silent="RunInstances"),
        lambda: ends(subprocess.Popen.kill, lambda one: one.running(), silent="RunInstances", blind_searches=3),
        lambda: ends(interrupt, lambda one: one.groups, silent="CreateSecurityGroup"),
        lambda: ends(interrupt, lambda one: "DescribeInstances" in one.asked, silent="DescribeInstances"),
        lambda: ends(interrupt, lambda one: (one.home / "ssh.log").exists()),
    )


def test_a_sweep_terminates_only_tagged_instances():
    with cloud() as one:
        import boto3

        ec2 = boto3.client("ec2", REGION, endpoint_url=one.environment["AWS_ENDPOINT_URL"], **KEYS)
        start_one = functools.partial(ec2.run_instances, ImageId="ami-any", MinCount=1, MaxCount=1)
        other = start_one()["Instances"][0]["InstanceId"]
        tags = [{"ResourceType": "instance", "Tags": [{"Key": "ringwise-run", "Value": "killed"}]}]
        left = start_one(TagSpecifications=tags)["Instances"][0]["InstanceId"]
        tags[0]["ResourceType"] = "security-group"
        ec2.create_security_group(GroupName="left", Description="left", TagSpecifications=tags)
        assert left in output_of(scale(one, "sweep", "--on", "ec2", "--yes"), status=0)
        assert one.running() == [other]
        ec2.terminate_instances(InstanceIds=[other])


def together(*functions):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for done in [pool.submit(function) for function in functions]:
            done.result()


if __name__ == "__main__":
    unshared()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    routes = Path("/proc/self/net/route").read_text().splitlines()[1:]
    assert not routes, f"a real cloud could be reached: {routes}"
    run(sys.modules[__name__])
