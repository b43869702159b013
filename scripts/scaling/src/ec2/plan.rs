//! Determines the instances to rent and their cost, before any is launched.

use super::super::machine::{Wanted, words};
use super::{Ec2Options, aws};
use serde_json::Value;

/// The region in which the pricing API is called. Only a few regions offer that API, but it returns the prices of all regions.
const PRICES_REGION: &str = "us-east-1";

/// Machines of one type in one region.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) region: String,
    /// The number of physical cores of each machine. On most types, a core has two vCPUs.
    pub(super) cores: u16,
    /// Whether to launch the instances with one hardware thread per core, so that no two vCPUs share a physical core. Bare-metal instances
    /// do not support this setting.
    pub(super) disables_smt: bool,
    pub(super) machines: usize,
    /// The total price in dollars per hour. `source` describes where it came from.
    price: f64,
    source: &'static str,
}

impl Plan {
    /// Looks up the instance type and its price. Fails if the instances are too expensive, have too few cores, or have
    /// a different CPU architecture than this machine.
    pub(super) fn new(options: &Ec2Options, wanted: &Wanted) -> Result<Self, String> {
        let (region, kind) = (region(options)?, &options.machine_type);
        let found = aws::json(&words(&format!(
            "ec2 describe-instance-types --region {region} --instance-types {kind}"
        )))?;
        let found = &found["InstanceTypes"][0];
        let cpus = &found["VCpuInfo"];
        let disables_smt = cpus["DefaultThreadsPerCore"].as_u64() > Some(1)
            && found["BareMetal"] != true
            && cpus["ValidThreadsPerCore"].as_array().is_some_and(|valid| valid.contains(&1.into()));
        let cores = cpus["DefaultCores"].as_u64().and_then(|cores| u16::try_from(cores).ok());
        let cores = cores.ok_or_else(|| format!("{kind}: EC2 did not report its number of cores"))?;
        if cores < wanted.cores {
            return Err(format!(
                "a node needs {} physical cores, but {kind} has {cores} ({} vCPUs)",
                wanted.cores, cpus["DefaultVCpus"]
            ));
        }
        let (ours, theirs) = (std::env::consts::ARCH, &found["ProcessorInfo"]["SupportedArchitectures"]);
        let ec2_name = if ours == "aarch64" { "arm64" } else { ours };
        if !theirs.as_array().is_some_and(|all| all.iter().any(|one| one == ec2_name)) {
            return Err(format!(
                "{kind} has the architecture {theirs}, but the programs are built for {ours}"
            ));
        }
        let machines = wanted.roles().count();
        let (each, source) = match (listed_price(&region, kind), options.price) {
            (Ok(price), _) => (price, "the price list of `aws pricing`"),
            (Err(_), Some(price)) => (price, "--price, because `aws pricing` has no price"),
            (Err(why), None) => {
                return Err(format!(
                    "`aws pricing` has no price for {kind}, so give its hourly price with --price ({why})"
                ));
            }
        };
        let price = each * machines as f64;
        if price > options.price_limit {
            let limit = options.price_limit;
            return Err(format!(
                "{machines} × {kind} cost ${price:.2} an hour, more than --price-limit {limit}"
            ));
        }
        Ok(Self { region, cores, disables_smt, machines, price, source })
    }

    /// Describes the plan for the confirmation prompt.
    pub(super) fn text(&self, options: &Ec2Options) -> String {
        let Self { region, cores, machines, price, source, .. } = self;
        let (kind, minutes) = (&options.machine_type, options.minutes_max);
        format!(
            "{machines} × {kind} (physical cores each: {cores}) in {region}: ${price:.2} an hour in total, by {source}.\nThey are \
             terminated when the run ends, or at the latest after {minutes} minutes."
        )
    }
}

/// Returns the region from `--region`, or else the one that `aws` would use.
pub(super) fn region(options: &Ec2Options) -> Result<String, String> {
    let set = |name| std::env::var(name).ok().filter(|region| !region.is_empty());
    let known = options.region.clone().or_else(|| set("AWS_REGION")).or_else(|| set("AWS_DEFAULT_REGION"));
    let region = known.or_else(|| aws::text(&words("configure get region")).ok());
    region.ok_or_else(|| "no region is configured; pass one, such as --region eu-central-1".to_owned())
}

/// Returns the on-demand price of one Linux instance, in dollars per hour.
fn listed_price(region: &str, kind: &str) -> Result<f64, String> {
    let mut call =
        words(&format!("pricing get-products --region {PRICES_REGION} --service-code AmazonEC2 --filters"));
    let fields =
        [("instanceType", kind), ("regionCode", region), ("operatingSystem", "Linux"), ("tenancy", "Shared")];
    let fields = fields.into_iter().chain([("preInstalledSw", "NA"), ("capacitystatus", "Used")]);
    call.extend(fields.map(|(field, value)| format!("Type=TERM_MATCH,Field={field},Value={value}")));
    price_in(&aws::json(&call)?).ok_or_else(|| "the instance type is not in the price list".to_owned())
}

/// Extracts the price. Each product in the reply is a string that contains JSON. Its terms and price dimensions have
/// unpredictable keys, so the first of each is used.
fn price_in(answer: &Value) -> Option<f64> {
    let product: Value = serde_json::from_str(answer["PriceList"][0].as_str()?).ok()?;
    let term = product["terms"]["OnDemand"].as_object()?.values().next()?;
    let dimension = term["priceDimensions"].as_object()?.values().next()?;
    dimension["pricePerUnit"]["USD"].as_str()?.parse().ok().filter(|price| *price > 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_price_is_found_in_the_list() {
        let check = |dollars: &str, expected| {
            let dimension = json!({"X.Y.Z": {"unit": "Hrs", "pricePerUnit": {"USD": dollars}}});
            let product = json!({"terms": {"OnDemand": {"X.Y": {"priceDimensions": dimension}}}});
            assert_eq!(price_in(&json!({"PriceList": [product.to_string()]})), expected);
        };
        check("0.4032000000", Some(0.4032));
        check("0.0000000000", None);
        assert_eq!(price_in(&json!({"PriceList": []})), None);
    }
}
