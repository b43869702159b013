//! Terminates a run's instances and deletes its security group, from a shell script that outlives the run.
//!
//! EC2 may need minutes to list a new resource, so an empty list does not prove that nothing was created. Before each request, the run
//! therefore records how many resources it is about to create. After the response, it also records their IDs. The script removes the
//! resources with those IDs. If the run ended before it received the IDs, the script instead searches by tag until it has found as many
//! resources as were requested.

use super::aws;
use crate::machine;
use std::path::PathBuf;

/// The tag that marks the instances and security groups of runs. Its value is the run's ID.
pub(super) const TAG: &str = "ringwise-run";

/// The cleanup script. Its arguments are the region, the run's ID, the directory of the `Ledger`, and the number of seconds for which it
/// retries removing each kind of resource. It removes the instances first, because a security group cannot be deleted until its instances
/// have shut down.
const END: &str = r#"region=$1 run=$2 folder=$3 patience=$4
trap '' PIPE # the reader of our output may have exited
export AWS_PAGER= AWS_RETRY_MODE=standard
ec2() { aws ec2 "$@" --region "$region" --output text 2>"$folder/error"; }
tagged="Name=tag:ringwise-run,Values=$run"
find_instances() { ec2 describe-instances --filters "$tagged" --query 'Reservations[].Instances[].InstanceId'; }
find_groups() { ec2 describe-security-groups --filters "$tagged" --query 'SecurityGroups[].GroupId'; }
remove_instances() { ec2 terminate-instances --instance-ids "$@"; }
remove_groups() { ec2 delete-security-group --group-id "$1"; }
attempt() {
    found=$known
    [ -n "$found" ] || found=$("find_$kind") || return
    set -- $found
    [ $# = 0 ] || "remove_$kind" "$@" >/dev/null || return
    [ $# -ge "$count" ]
}
status=0
for kind in instances groups; do
    [ -e "$folder/$kind" ] || continue
    read -r count known <"$folder/$kind"
    echo "removing the $kind of run $run in $region, which can take $patience s" 2>/dev/null
    pause=2 waited=0
    until attempt; do
        if [ "$waited" -ge "$patience" ]; then
            cat "$folder/error" >&2
            echo "timed out, so EC2 $kind may be left: $known; to remove them, run scripts/scale sweep --on ec2 --region $region" >&2
            status=1
            continue 2
        fi
        sleep "$pause"
        waited=$((waited + pause)) pause=$((pause < 16 ? pause * 2 : pause))
    done
    [ -z "$found" ] || echo removed $found 2>/dev/null
done
rm -rf "$folder"
exit "$status"
"#;

/// The directory in which a run records its resources for the script. The files `instances` and `groups` each contain the number of
/// requested resources, followed by their IDs once those are known.
pub(super) struct Ledger(pub(super) PathBuf);

impl Ledger {
    /// Returns the command line that removes the recorded resources, and then the directory.
    pub(super) fn cleanup_command(&self, region: &str, run: &str) -> Vec<String> {
        let folder = self.0.display().to_string();
        let patience = aws::CONSISTENCY_TIMEOUT.as_secs().to_string();
        ["sh", "-c", END, "sh", region, run, &folder, &patience].map(str::to_owned).into()
    }

    /// Calls `create`, and records the resources both before and after the call. `kind` is `instances` or `groups`. `create` must request
    /// `count` resources and return their IDs in one line.
    pub(super) fn record(
        &self,
        kind: &str,
        count: usize,
        create: impl FnOnce() -> Result<String, String>,
    ) -> Result<String, String> {
        self.write(kind, count, "")?;
        let created = create();
        match &created {
            Ok(ids) => self.write(kind, count, ids)?,
            Err(why) if aws::is_refusal(why) => self.write(kind, 0, "")?,
            Err(_) => {}
        }
        created
    }

    /// Replaces the file atomically, because this process may be killed at any time.
    fn write(&self, kind: &str, count: usize, ids: &str) -> Result<(), String> {
        let new = self.0.join("new");
        std::fs::write(&new, format!("{count} {ids}\n"))
            .and_then(|()| std::fs::rename(&new, self.0.join(kind)))
            .map_err(|error| format!("{}: {error}", new.display()))
    }
}

/// Lists the IDs of the security groups of all runs in a region.
pub(super) fn groups_left(region: &str) -> Result<String, String> {
    aws::text(&machine::words(&format!(
        "ec2 describe-security-groups --region {region} --output text --filters Name=tag-key,Values={TAG} \
         --query SecurityGroups[].GroupId"
    )))
}

/// Lists the instances of all runs in a region, one per line: instance ID, run ID and launch time.
pub(super) fn left(region: &str) -> Result<String, String> {
    let states = "Name=instance-state-name,Values=pending,running,stopping,stopped";
    let mut call =
        machine::words(&format!("ec2 describe-instances --region {region} --output text --filters {states}"));
    call.extend([format!("Name=tag-key,Values={TAG}"), "--query".to_owned()]);
    call.push(format!("Reservations[].Instances[].[InstanceId,Tags[?Key=='{TAG}']|[0].Value,LaunchTime]"));
    aws::text(&call)
}
