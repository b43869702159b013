//! A table returns exactly the value that it was given, or refuses the write.

use super::{on_both, send};
use ringwise::Service;
use ringwise::app::{App, AppService, ClientRequest, Core, ReplicatedService, Response, Result, Table};
use ringwise::sim::{self, Faults, Simulation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};

#[derive(Clone, Serialize, Deserialize)]
enum Shape {
    Point { x: Option<f32> },
    Pair(u8, Option<()>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum Id {
    Text(String),
    Small(u8),
    Large(u64),
}

/// Equal sets are written as different strings.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Letters(HashSet<char>);

impl From<String> for Letters {
    fn from(text: String) -> Self {
        Self(text.chars().collect())
    }
}

impl From<Letters> for String {
    fn from(letters: Letters) -> Self {
        letters.0.into_iter().collect()
    }
}

/// Restores what JSON loses.
#[derive(Clone, Serialize, Deserialize)]
struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    name: Option<Option<String>>,
    #[serde(deserialize_with = "null_as_nan")]
    ratio: f64,
}

fn present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(input).map(Some)
}

fn null_as_nan<'de, D: Deserializer<'de>>(input: D) -> Result<f64, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or(f64::NAN))
}

/// Writes a value in every way, and checks that either all writes succeed, or all fail without a change.
async fn check<V: Serialize + DeserializeOwned + Clone + Send + 'static>(
    core: &Core,
    value: V,
    is_accepted: bool,
) {
    let (sharded, transactional) = (Table::<V>::new("sharded"), Table::<V>::transactional("values"));
    let key = core.token();
    let mut results = Vec::new();
    for table in [sharded, transactional] {
        let copy = value.clone();
        results.push(table.insert_new(core, &key, &value).await.map(drop));
        results.push(table.insert(core, &key, &value).await);
        results.push(table.update(core, &key, |stored| Ok(stored.replace(copy).is_some())).await.map(drop));
        assert_eq!(table.get(core, &key).await.unwrap().is_some(), is_accepted);
    }
    results.push(core.transaction(move |tx| tx.insert(transactional, &key, &value)).await);
    for result in results {
        assert_eq!(result.is_ok(), is_accepted, "{}: {result:?}", std::any::type_name::<V>());
        assert!(result.err().is_none_or(|error| error.to_string().contains("cannot store this value")));
    }
}

async fn check_all(core: &Core) {
    check(core, f64::NAN, false).await;
    check(core, Some(f64::NAN), false).await;
    check(core, vec![Some(1.0), Some(f64::NEG_INFINITY)], false).await;
    check(core, Some(None::<u8>), false).await;
    check(core, Some(Value::Null), false).await;
    check(core, Shape::Point { x: Some(f32::INFINITY) }, false).await;
    check(core, BTreeMap::from([(1, Shape::Pair(1, Some(())))]), false).await;
    check(core, Id::Large(1), false).await;
    check(core, BTreeMap::from([(Id::Small(1), 1)]), false).await;
    check(core, Patch { name: None, ratio: f64::INFINITY }, false).await;

    check(core, ((), None::<Option<u8>>, Some(Some(-0.0)), Some([()]), u128::MAX, 'x'), true).await;
    check(core, vec![Shape::Point { x: Some(0.1) }, Shape::Pair(1, None)], true).await;
    check(core, vec![Id::Text("1".into()), Id::Small(1), Id::Large(256)], true).await;
    check(core, Some(json!({"a": null, "b": [1, -1, 1.0]})), true).await;
    check(core, (0..50).map(|key| (key, (0..key).collect())).collect::<HashMap<u8, HashSet<u8>>>(), true)
        .await;
    check(core, Letters(('a'..='z').collect()), true).await;
    check(core, Patch { name: Some(None), ratio: -f64::NAN }, true).await;
}

#[test]
fn values_that_would_be_read_back_differently_are_refused() {
    fn test<S: Service>(sim: &mut Simulation<S>) {
        assert_eq!(send(sim, ClientRequest::get("/numbers")).0, 200);
        assert_eq!(send(sim, ClientRequest::post("/")).0, 204);
    }
    let app: App = super::app().post("/", async |_, core| {
        check_all(&core).await;
        Ok(Response::empty(204))
    });
    on_both!(app.clone(), Faults::none(), test);
}
