"""Builds every image with scripts/image in a private Docker Engine, and checks its settings and files."""

import functools
import ssl
import tarfile

import pytest
import ringwise
from balancer.engine import Engine
from support.certificates import Authority
from support.programs import PROGRAMS, ROOT
from support.waiting import until

pytestmark = [pytest.mark.extended, pytest.mark.usefixtures("own_network")]

BUNDLE = "etc/ssl/certs/ca-certificates.crt"
LISTEN = {"RINGWISE_LISTEN=0.0.0.0"}
DATA = LISTEN | {"RINGWISE_DATA=/data"}
# For each image: its command, ports, volumes and variables.
SETTINGS = {
    "dht": ("/dht serve", {6379, 9121}, {"/data"}, DATA),
    "redis": ("docker-entrypoint.sh redis-server", {6379}, {"/data"}, {"RINGWISE_REDIS_IMAGE=1"}),
    "balancer": ("/balancer serve", {5000}, {"/var/lib/ringwise"}, LISTEN | {"RINGWISE_INSECURE_OPEN=true"}),
    "replica": ("/balancer replica", {5000}, set(), LISTEN),
    "faas": ("/faas serve", {8000}, {"/data"}, DATA),
    "scheduler": ("/scheduler start", {3001}, {"/data"}, DATA),
    "waves": ("/waves up", {7999}, set(), LISTEN),
    "loadgen": ("/loadgen", set(), set(), set()),
}


def program_of(target):
    return {"redis": "dht", "replica": "balancer"}.get(target, target)


def docker(engine, *words):
    status, output = engine.docker(*map(str, words))
    assert status == 0, output
    return output.strip()


@functools.cache
def build(engine, target):
    options = ["--program", PROGRAMS / program_of(target), "--debian", "debian", "--python", "without-python"]
    status, output = engine.run(ROOT / "scripts/image", target, "--tag", target, *options)
    assert status == 0, output


@pytest.fixture(scope="module")
def engine(own_network):
    with Engine() as engine:
        engine.base("debian")
        # These tests run no Python, so the base only has to pass the check for cloudpickle.
        engine.base("without-python", python3="true")
        yield engine


@pytest.mark.parametrize("target", SETTINGS)
def test_an_image_keeps_its_released_settings(engine, target):
    build(engine, target)
    config = engine.ask("GET", f"/images/{target}/json")[1]["Config"]
    assert SETTINGS[target] == (
        " ".join(config["Entrypoint"] + (config.get("Cmd") or [])),
        {int(port.removesuffix("/tcp")) for port in config.get("ExposedPorts") or ()},
        set(config.get("Volumes") or ()),
        {variable for variable in config["Env"] if not variable.startswith("PATH=")},
    )
    assert not config.get("User")
    assert config["Labels"]["org.opencontainers.image.version"] == ringwise.__version__


@pytest.mark.parametrize("target", SETTINGS)
def test_an_image_has_licences_and_root_certificates(engine, target, tmp_path):
    build(engine, target)
    docker(engine, "export", "--output", tmp_path / "files.tar", docker(engine, "create", target, "--version"))
    with tarfile.open(tmp_path / "files.tar") as files:

        def read(name):
            return files.extractfile(name).read().decode()

        licences = f"usr/share/doc/ringwise-{program_of(target)}"
        assert "======== glommio-ng " in read(f"{licences}/LICENSE-CRATES")
        if target in ("faas", "scheduler"):
            return  # Their base has the libraries and the certificates.
        [glibc] = [name for name in files.getnames() if "/libc6_" in name and name.endswith("/copyright")]
        assert "Lesser General Public" in read(glibc)
        roots = ssl.create_default_context(cadata=read("etc/ssl/cert.pem" if target == "redis" else BUNDLE))
        assert "ISRG Root X1" in str(roots.get_ca_certs())
        assert target == "redis" or files.getmember("tmp").mode & 0o7777 == 0o1777


def test_a_program_trusts_only_the_bundle_of_its_image(engine):
    build(engine, "dht")
    build(engine, "loadgen")
    authority = Authority()
    mount = f"--volume={authority.folder}:{authority.folder}:ro"
    options = ["--tls-port=6380", *authority.issue("server").server_options()]
    docker(
        engine, "run", "--detach", "--name=tls", "--network=host", mount, "dht", "serve", "--listen=127.0.0.1", *options
    )
    until(lambda: "READY" in docker(engine, "logs", "tls"), lambda: docker(engine, "logs", "tls"))
    load = ["loadgen", "run", "rediss://127.0.0.1:6380", "--requests=10", "--connections=1", "--keys=10"]
    assert "not issued by a trusted" in engine.docker("run", "--network=host", *load)[1]
    docker(engine, "run", "--network=host", f"--volume={authority.cert}:/{BUNDLE}:ro", *load)
    docker(engine, "stop", "tls")


def test_the_balancer_keeps_its_state_in_the_volume(engine, tmp_path):
    build(engine, "balancer")
    (tmp_path / "sites.toml").write_text('[app.shop]\nreplica-address = "127.0.0.1:8080"\n')
    options = ["--name=front", "--network=none", f"--volume={tmp_path}:/var/lib/ringwise"]
    docker(engine, "run", "--detach", *options, "balancer", "serve", "--config=/var/lib/ringwise/sites.toml")
    until(lambda: any(tmp_path.glob("balancer/*/lock")), lambda: docker(engine, "logs", "front"))
    docker(engine, "stop", "front")
