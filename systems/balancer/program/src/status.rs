//! Formats the responses of `GET /apps` and `GET /apps/NAME` for `balancer status`.

use balancer::printable;
use serde_json::Value;

pub(super) fn format(report: &Value) -> String {
    let problems: String = items(&report["server_problems"]).map(|problem| text(problem) + "\n").collect();
    match report["apps"].as_array() {
        Some(apps) if apps.is_empty() => "the balancer has no [app.NAME] sections\n".to_owned() + &problems,
        Some(apps) => overview(apps) + &problems,
        None => {
            let versions = items(&report["versions"])
                .map(|version| ["version", "state", "directory", "runs"].map(|key| text(&version[key])));
            let replicas = items(&report["replicas"]).map(|replica| {
                ["hostname", "version", "state", "at", "requests", "trouble"].map(|key| text(&replica[key]))
            });
            [
                overview(std::slice::from_ref(report)) + &problems,
                table(["VERSION", "STATE", "DIRECTORY", "RUNS"], versions),
                table(["REPLICA", "VERSION", "STATE", "ADDRESS", "REQUESTS", "LAST PROBLEM"], replicas),
            ]
            .join("\n")
        }
    }
}

fn overview(apps: &[Value]) -> String {
    let rows = apps.iter().map(|app| {
        let path = app["path"].as_str().unwrap_or_default().trim_end_matches('/');
        let routes: Vec<String> = items(&app["hosts"]).map(|host| text(host) + path).collect();
        [
            text(&app["name"]),
            text(&app["version"]),
            if app["has_replicas"] == false && app["redirects_only"] == false {
                "-".to_owned()
            } else {
                format!("{}/{}", app["healthy"], app["scale"])
            },
            text(&app["restarts"]),
            text(&app["requests"]),
            match (app["internal"] == true, routes.is_empty()) {
                (true, _) => "-".to_owned(),
                (false, true) => format!("*{path}"),
                (false, false) => routes.join(", "),
            },
        ]
    });
    let mut all = table(["APP", "VERSION", "HEALTHY", "RESTARTS", "REQUESTS", "ROUTES"], rows);
    for app in apps {
        let canary = &app["canary"];
        let notes = [
            canary["percent"].as_f64().map(|percent| {
                format!("version {} is a canary with {percent}% of the traffic", canary["version"])
            }),
            app["operation"].as_str().map(|operation| format!("`{operation}` is in progress")),
            (app["maintenance"] == true).then(|| "maintenance mode is on".to_owned()),
        ];
        all.extend(
            notes
                .into_iter()
                .flatten()
                .chain(items(&app["problems"]).map(text))
                .map(|note| format!("{}: {note}\n", text(&app["name"]))),
        );
    }
    all
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => printable(text),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: Vec<[String; N]> = [header.map(str::to_owned)].into_iter().chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells: Vec<String> =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        format!("{}\n", cells.join("  ").trim_end())
    };
    rows.iter().map(line).collect()
}
