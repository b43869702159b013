"""Tests `waves` over TLS, in one process and with a process for each unit (a node of its network)."""

import json
import queue
import ssl
import threading

import pytest
import requests
from support.browser import Browser
from support.certificates import Authority
from support.timeouts import WAIT_SECONDS_MAX
from support.waiting import until
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect
from websockets.sync.server import serve

from waves.server import Waves, message, names

CA = Authority()
SERVER = CA.issue("server")
CLIENT = CA.issue("client")
NETWORK = ["--units", "3", "--edge-timeout", "20s", *SERVER.server_options()]


def ask(url, method="GET", cert=CLIENT):
    response = requests.request(
        method, url, verify=CA.cert, cert=cert and (cert.cert, cert.key), timeout=WAIT_SECONDS_MAX
    )
    assert response.ok, response.text
    return response.json()


def open_socket(at, **options):
    return connect(f"wss://{at}/ws", ssl=CA.threaded_context(CLIENT), open_timeout=WAIT_SECONDS_MAX, **options)


def count_units(at):
    """Runs the echo algorithm, and returns how many units took part."""
    with open_socket(at) as client:
        client.send('{"route":"echo"}')
        return len(names(message(client)["payload"]))


@pytest.mark.parametrize("mode", [[], ["--processes"]], ids=["cores", "processes"])
def test_every_port_requires_a_client_certificate(mode):
    with Waves(*NETWORK, "--tls-client-ca", CA.cert, "--tls-auth-clients", "yes", *mode) as net:
        for at in [net.at, f"127.0.0.1:{net.ports[2]}"]:
            assert count_units(at) == 3
            for scheme in ["http", "https"]:
                with pytest.raises((requests.ConnectionError, AssertionError)):
                    ask(f"{scheme}://{at}/state", cert=None)
        for action in ["kill", "revive"]:
            ask(f"https://{net.at}/{action}?unit={net.ports[2]}", "POST")
        until(lambda: count_units(net.at) == 3, "the revived unit takes part")
        with open_socket(net.at, origin=f"https://{net.at}"):
            pass
        with pytest.raises(InvalidStatus), open_socket(net.at, origin=f"http://{net.at}"):
            pass


def test_units_accept_both_with_a_tls_port_and_deliver_to_wss_addresses():
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*SERVER)
    delivered = queue.Queue()
    with (
        serve(lambda peer: delivered.put(message(peer)), "127.0.0.1", 0, ssl=context) as receiver,
        Waves(*NETWORK, "--processes", "--tls-port", "0", "--tls-ca", CA.cert) as net,
        open_socket(net.keys["tls"]) as viewer,
        open_socket(f"127.0.0.1:{net.ports[1]}") as unit,
    ):
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        assert net.loads() == [0, 0, 0]
        for at in [net.keys["tls"], f"localhost:{receiver.socket.getsockname()[1]}"]:
            unit.send(json.dumps({"route": "echo", "sender": f"wss://{at}/ws"}))
        for tree in [message(viewer), delivered.get(timeout=WAIT_SECONDS_MAX)]:
            assert len(names(tree["payload"])) == 3, tree


def test_the_page_works_over_https():
    with Waves(*NETWORK) as net, Browser("--ignore-certificate-errors") as browser:
        browser.ask("Page.navigate", url=f"https://{net.at}/")
        browser.until("document.querySelector('[data-kit=state]')?.textContent === 'live'", "the page is live")
        browser.value("document.getElementById('echo').click()")
        browser.until("document.getElementById('which').value !== ''", "the echo is shown")
        browser.value("window.probe = new WebSocket(`wss://${location.host}/ws`)")
        browser.until("probe.readyState === WebSocket.OPEN", "the page may open a WebSocket")
        browser.picture("waves-https.png")
        assert not browser.wrong, browser.wrong
