//! `loadgen sweep`: performs one run for each combination of the given rates, connection counts and pipeline depths. Each run is one point
//! of the resulting curve.

use super::run::{measure, status, write_files};
use super::scenario::ends_early;
use crate::options::{SeriesArgs, parse_run, take_option};
use crate::plan::RunPlan;
use crate::report::{Curve, SeriesRow, series_table, write_page};
use reactor::ExitError;
use std::path::{Path, PathBuf};

const POINTS_MAX: usize = 256;

pub(super) fn sweep(args: &SeriesArgs, random_seed: u64) -> Result<u8, ExitError> {
    let mut arguments = args.arguments.clone();
    let out = take_option(&mut arguments, &["--out", "-o"])?.map(PathBuf::from);
    let axes = [
        ("--rate", take_option(&mut arguments, &["--rates", "--rate", "-r"])?),
        ("--connections", take_option(&mut arguments, &["--connections", "-c"])?),
        ("--pipeline", take_option(&mut arguments, &["--pipeline", "-P"])?),
    ];
    let given: Vec<(&str, Vec<String>)> = axes
        .iter()
        .filter_map(|(name, list)| Some((*name, list.as_ref()?.split(',').map(str::to_owned).collect())))
        .collect();
    let points = combinations(&given)?;
    if take_option(&mut arguments.clone(), &["--seed"])?.is_none() {
        arguments.extend(["--seed".to_owned(), random_seed.to_string()]);
    }
    let over = given.iter().filter(|(_, list)| list.len() > 1).map(|(name, _)| name.trim_start_matches('-'));
    let mut curve = Curve { over: over.collect::<Vec<_>>().join(" and "), points: Vec::new() };
    let (count, mut worst, mut json) = (points.len(), 0, false);
    for (index, (name, options)) in points.into_iter().enumerate() {
        let mut run = parse_run(&[arguments.clone(), options].concat())?;
        eprintln!("{}", run.command());
        run.out = out.as_ref().map(|folder| folder.join(format!("{:02}", index + 1)));
        let report = measure(RunPlan::new(run, random_seed)?)?;
        write_files(&report)?;
        worst = worst.max(status(&report));
        json = report.plan.args.json;
        curve.points.push(SeriesRow::new(name, &report));
        if ends_early(index, count) {
            break;
        }
    }
    print!("{}", if json { as_json(&curve) } else { series_table(&curve.points) });
    if let Some(folder) = &out {
        write(&curve, folder)
            .map_err(|error| ExitError::misuse(format!("{} cannot be written: {error}", folder.display())))?;
    }
    Ok(worst)
}

fn as_json(curve: &Curve) -> String {
    serde_json::to_string_pretty(curve).expect("strings and numbers always serialize") + "\n"
}

fn write(curve: &Curve, folder: &Path) -> std::io::Result<()> {
    std::fs::write(folder.join("sweep.json"), as_json(curve))?;
    write_page(folder).map_err(std::io::Error::other)
}

/// Returns the name and the options of every combination of the values.
fn combinations(axes: &[(&str, Vec<String>)]) -> Result<Vec<(String, Vec<String>)>, ExitError> {
    let count: usize = axes.iter().map(|(_, list)| list.len()).product();
    if count < 2 {
        let hint = "give --rates, --connections or --pipeline a list, such as --connections 1,64,1000";
        return Err(ExitError::misuse(format!("a sweep needs at least two points: {hint}")));
    }
    if count > POINTS_MAX {
        return Err(ExitError::misuse(format!("{count} points exceed the limit of {POINTS_MAX}")));
    }
    let mut points = vec![(Vec::new(), Vec::new())];
    for (name, list) in axes {
        let with_each_value = |(names, options): &(Vec<String>, Vec<String>)| {
            let with = |value: &String| {
                let mut names = names.clone();
                if list.len() > 1 {
                    names.push(format!("{} {value}", name.trim_start_matches('-')));
                }
                (names, [options.clone(), vec![(*name).to_owned(), value.clone()]].concat())
            };
            list.iter().map(with).collect::<Vec<_>>()
        };
        points = points.iter().flat_map(with_each_value).collect();
    }
    Ok(points.into_iter().map(|(names, options)| (names.join(", "), options)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_has_one_run_for_each_combination_of_values() {
        let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        let axes = [("--rate", list("1k")), ("--connections", list("1,64")), ("--pipeline", list("1,16"))];
        let points = combinations(&axes).unwrap();
        assert_eq!(points.len(), 4);
        assert_eq!(points[1].0, "connections 1, pipeline 16");
        assert_eq!(points[1].1.join(" "), "--rate 1k --connections 1 --pipeline 16");
        assert!(combinations(&[("--rate", list("1k"))]).is_err());
        assert!(combinations(&[("--rate", vec!["1".to_owned(); 300])]).is_err());
    }
}
