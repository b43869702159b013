"""The writer and the reader of each archive, by the archive's name.

A writer fills a folder, and returns facts about its content. A reader gets the unpacked folder and those facts, and
returns the items that differ. A reader must also accept the facts of all earlier releases.
"""

from stored_data.archives import balancer, broker, cluster, dht_keys, dht_nodes, dht_volumes, faas, library, scheduler

ARCHIVES = {
    name: pair
    for module in (dht_keys, dht_nodes, dht_volumes, faas, scheduler, balancer, library, broker, cluster)
    for name, pair in module.ARCHIVES.items()
}
