"""Tests in Chromium that the status page names its node, and says whether that node serves."""

import pytest
from support.browser import Browser, shows
from support.programs import DHT
from support.timeouts import QUICK_ELECTIONS

from dht.cluster.replicas import Cluster
from dht.server import Server
from dht.test_static_nodes import table


@pytest.fixture(scope="module")
def browser():
    with Browser() as browser:
        browser.ask("Emulation.setDeviceMetricsOverride", width=1366, height=768, deviceScaleFactor=1, mobile=False)
        yield browser


def test_a_server_with_one_core_shows_its_address_and_no_hops(browser):
    with Server("--cores", "0") as server:
        browser.ask("Page.navigate", url=f"http://{server.keys['metrics']}/")
        shows(browser, "#node", f"Standalone server at {server.keys['resp']}")
        shows(browser, "#service", "serves requests")
        assert browser.value("document.getElementById('hop').textContent") == "\N{EN DASH}"
        browser.picture("dht-standalone.png")


@pytest.mark.parametrize("placement", ["md5-mod", "ring"])
def test_a_static_node_shows_its_place_in_the_list(browser, placement):
    with table(3, placement) as (_, nodes):
        browser.ask("Page.navigate", url=f"http://{nodes[1].keys['metrics']}/")
        shows(browser, "#node", "Node 1 of 3 static nodes")
        shows(browser, "#service", "its share of the keys")


def test_a_follower_shows_no_index_for_a_dead_node_and_says_when_the_cluster_stops_serving(browser):
    with Cluster(DHT, *QUICK_ELECTIONS) as cluster:
        dead = cluster.form()
        number = cluster.status(dead)["node"]
        cluster.kill(dead)
        leader = cluster.leader()
        [follower] = set(cluster.processes) - {leader}
        browser.ask("Page.navigate", url="http://{}:{}/".format(*cluster.listener(follower, "metrics")))
        shows(browser, "#node", f"Node {cluster.status(follower)['node']} at {cluster.endpoint(follower)}")
        shows(browser, "#service", "The cluster has a leader")
        shows(browser, "#replication-problems", f"Node {number}: unreachable")
        rows = browser.value("[...members.querySelectorAll('tr')].map(row => [...row.cells].map(c => c.textContent))")
        assert [row[3:] for row in rows if row[0] == str(number)] == [["unreachable", *"\N{EN DASH}" * 2]]
        browser.picture("dht-follower.png")
        cluster.kill(leader)
        shows(browser, "#service", "This node does not serve: ")
