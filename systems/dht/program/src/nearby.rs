//! Decides which clients the container image serves without a password.

use if_addrs::IfAddr;
use std::net::IpAddr;

/// Whether a client has a private or shared address, or is in the network of one of this machine's interfaces. The interfaces are listed
/// for each public address, because a running container can be connected to another network.
pub(super) fn is_nearby(client: IpAddr) -> bool {
    let client = client.to_canonical();
    !is_public(client)
        || if_addrs::get_if_addrs().is_ok_and(|all| all.iter().any(|own| is_in_network(client, &own.addr)))
}

fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            // 100.64.0.0/10, which Tailscale and some networks of Kubernetes use.
            let is_shared = matches!(ip.octets(), [100, 64..128, ..]);
            !(ip.is_loopback() || ip.is_private() || ip.is_link_local() || is_shared)
        }
        IpAddr::V6(ip) => !(ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local()),
    }
}

fn is_in_network(client: IpAddr, interface: &IfAddr) -> bool {
    match (client, interface) {
        (IpAddr::V4(ip), IfAddr::V4(own)) => ip & own.netmask == own.ip & own.netmask,
        (IpAddr::V6(ip), IfAddr::V6(own)) => ip & own.netmask == own.ip & own.netmask,
        _ => false,
    }
}
