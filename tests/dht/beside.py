"""Runs another program beside a dht: `_beside.py DHT [--any-address] PROGRAM WORDS...`, for clients that are not written in
Python.

The program finds `RESP=host:port` and `CORES=host:port,host:port` in its environment; its status is ours. With
`--any-address` the server listens on 0.0.0.0, in a network namespace of its own, and the program is given an address as
that of any host.
"""

import os
import subprocess
import sys

from dht.server import Server
from support.namespaces import unshared

ANY_ADDRESS = "--any-address"
HOST = "10.77.0.1"


def main():
    words, options, as_host = sys.argv[2:], [], {}
    if words[0] == ANY_ADDRESS:
        unshared()
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        subprocess.run(["ip", "addr", "add", HOST, "dev", "lo"], check=True)
        words, options, as_host = words[1:], ["--listen", "0.0.0.0", "--insecure-open"], {"0.0.0.0": HOST}
    with Server(*options) as server:
        resp, *cores = (f"{as_host.get(host, host)}:{port}" for host, port in [server.resp, *server.cores])
        environment = {**os.environ, "RESP": resp, "CORES": ",".join(cores)}
        status = subprocess.run(words, env=environment).returncode
    sys.exit(status)


if __name__ == "__main__":
    main()
