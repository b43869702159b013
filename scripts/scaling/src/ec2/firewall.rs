//! Creates the security group of a run. The default group of a VPC admits only traffic from its own members, so it would block ssh from
//! this machine.

use super::ending::{Ledger, TAG};
use super::{Ec2Options, aws};
use crate::machine::words;
use crate::process::output;
use serde_json::json;
use std::net::Ipv4Addr;
use std::process::Command;

/// The error code for a group that does not exist, or that is not yet visible.
pub(super) const GROUP_NOT_FOUND: &str = "InvalidGroup.NotFound";

/// Parses an IPv4 address or network into CIDR notation.
pub(super) fn parse_network(text: &str) -> Result<String, String> {
    let (address, bits) = text.split_once('/').unwrap_or((text, "32"));
    match (address.parse::<Ipv4Addr>(), bits.parse::<u8>()) {
        (Ok(address), Ok(bits @ ..=32)) => Ok(format!("{address}/{bits}")),
        _ => Err("expected an IPv4 address or network, such as 203.0.113.0/24".to_owned()),
    }
}

/// Returns the source network of our ssh connections, as the instances will see it.
fn caller_network(options: &Ec2Options) -> Result<String, String> {
    if let Some(network) = &options.ssh_from {
        return Ok(network.clone());
    }
    // Bypass any HTTP proxy. The service would otherwise report the proxy's address, but ssh connects directly.
    let url = &options.address_service;
    let reply = output(Command::new("curl").args(words("-4sSf -m 10 --noproxy * --url")).arg(url));
    let address = reply.and_then(|text| text.trim().parse::<Ipv4Addr>().map_err(|error| error.to_string()));
    address.map(|address| format!("{address}/32")).map_err(|why| {
        format!("{url} did not return this machine's public address, so give it with --ssh-from ({why})")
    })
}

pub(super) fn create_call(region: &str, run: &str) -> Vec<String> {
    words(&format!(
        "ec2 create-security-group --region {region} --group-name {TAG}-{run} --description {TAG} \
         --tag-specifications ResourceType=security-group,Tags=[{{Key={TAG},Value={run}}}] --query GroupId --output text"
    ))
}

/// Returns the call that admits ssh from `network`, and all traffic between the members of the group.
pub(super) fn authorize_call(region: &str, group: &str, network: &str) -> Vec<String> {
    let rules = json!([
        {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": network}]},
        {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": group}]},
    ]);
    words(&format!(
        "ec2 authorize-security-group-ingress --region {region} --group-id {group} --ip-permissions {rules}"
    ))
}

pub(super) fn delete_call(region: &str, group: &str) -> Vec<String> {
    words(&format!("ec2 delete-security-group --region {region} --group-id {group}"))
}

/// Creates the group in the default VPC, and returns its ID.
pub(super) fn create(
    options: &Ec2Options,
    region: &str,
    run: &str,
    ledger: &Ledger,
) -> Result<String, String> {
    let network = caller_network(options)?;
    let group = ledger.record("groups", 1, || aws::text(&create_call(region, run)))?;
    aws::retry_on(GROUP_NOT_FOUND, &authorize_call(region, &group, &network))?;
    println!("security group {group} admits ssh from {network}");
    Ok(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_parsed() {
        assert_eq!(parse_network("10.1.2.3").as_deref(), Ok("10.1.2.3/32"));
        assert_eq!(parse_network("10.1.0.0/16").as_deref(), Ok("10.1.0.0/16"));
        assert!(["", "me", "10.1.2.3/33", "::1"].iter().all(|text| parse_network(text).is_err()));
    }
}
