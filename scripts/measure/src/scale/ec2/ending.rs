//! Terminates a run's instances from a shell script that outlives the run.
//!
//! If the run is killed during a launch request, its instances may appear only later. The script therefore checks three
//! times before it concludes that the run has no instances. After terminating instances, the script checks again until
//! none is left.

use super::aws;
use crate::scale::machine;

/// The tag that marks the instances of runs. Its value is the run's ID.
pub(super) const TAG: &str = "ringwise-run";

/// The script. Its arguments are the region, the run's ID and a directory to remove. It prints the instances that it
/// terminates.
const END: &str = r#"region=$1 run=$2 folder=$3 looks=3 failed=0
trap '' PIPE # the reader of our output may have exited
echo "ending the machines of run $run in $region"
export AWS_PAGER= AWS_RETRY_MODE=standard
while [ "$looks" -gt 0 ]; do
    if found=$(aws ec2 describe-instances --region "$region" --output text \
            --filters "Name=tag:ringwise-run,Values=$run" Name=instance-state-name,Values=pending,running,stopping,stopped \
            --query 'Reservations[].Instances[].InstanceId') &&
        { [ -z "$found" ] || aws ec2 terminate-instances --region "$region" --instance-ids $found >/dev/null; }
    then
        if [ -z "$found" ]; then looks=$((looks - 1)); else looks=1; echo "ended in $region:" $found; fi
    else
        failed=$((failed + 1))
        if [ "$failed" = 10 ]; then
            echo "machines may be left in $region: scripts/scale sweep --on ec2 --region $region ends them" >&2
            exit 1
        fi
    fi
    [ "$looks" = 0 ] || sleep 2
done
[ -z "$folder" ] || rm -rf "$folder"
"#;

/// Returns the command line that terminates a run's instances.
pub(super) fn words(region: &str, run: &str, folder: &str) -> Vec<String> {
    ["sh", "-c", END, "sh", region, run, folder].map(str::to_owned).into()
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
