//! Removes the Docker containers and the network that a killed balancer leaves behind.
//!
//! A killed balancer cannot stop its containers. The supervisor process outlives the balancer, so the supervisor runs this
//! cleanup as its last step. Operators can also run the cleanup with `balancer sweep`. A container or network is removed only if
//! it has the label [`LABEL`], and the label's value is the name of the balancer's Docker network.

use reactor::ExitError;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;
use web::Method;
use web::client::{BlockingResponse, ClientRequest, percent_encode};

/// The label that marks the balancer's containers and networks. Its value is the network's name.
pub(crate) const LABEL: &str = "ringwise.balancer";

/// The timeout for reads and writes on the engine's socket. Removing a running container can take a while.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between two rounds of listing and deleting. Several rounds are needed, because a container that was being created
/// when the balancer was killed appears in the list only a moment later.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum number of rounds. After the last round, the sweep gives up on the containers or networks that remain.
const ROUNDS_MAX: usize = 25;

/// A container is removed only if it first appears in the list within this many rounds. A container that appears later is kept,
/// because it belongs to a new balancer that has started in the meantime.
const LATECOMER_ROUNDS: usize = 10;

/// The maximum size of a response body.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// Identifies the Docker Engine and the balancer whose containers are removed.
#[derive(Clone, Debug)]
pub(crate) struct Sweep {
    /// The engine's socket.
    pub socket: PathBuf,
    /// The network of the replicas.
    pub network: String,
}

impl Sweep {
    /// Removes every container and every network that has the label, and returns how many of each were removed. If one
    /// removal fails, the other objects are still removed.
    ///
    /// # Errors
    /// Fails with exit status 3 when there is no engine, or when a container or network remains.
    pub(crate) fn run(&self) -> Result<(usize, usize), ExitError> {
        let filter = percent_encode(&json!({ "label": [format!("{LABEL}={}", self.network)] }).to_string());
        let list = format!("/containers/json?all=true&filters={filter}");
        let containers =
            self.remove_all(&list, LATECOMER_ROUNDS, |id| format!("/containers/{id}?force=true&v=true"));
        // A network that first appears after the first round is kept, because a newly started balancer has created it.
        let networks =
            self.remove_all(&format!("/networks?filters={filter}"), 1, |id| format!("/networks/{id}"));
        Ok((containers?, networks?))
    }

    /// Lists objects through the API path `list` once per round, and deletes them. Objects that first appear after the first
    /// `open_rounds` rounds are left alone. Returns the number of deleted objects.
    ///
    /// The engine answers 409 while a container is already being removed, and refuses to remove a network that such a container
    /// is still attached to. A refused deletion is therefore retried, and is an error only if it is still refused in the last
    /// round.
    fn remove_all(
        &self,
        list: &str,
        open_rounds: usize,
        path_of: impl Fn(&str) -> String,
    ) -> Result<usize, ExitError> {
        let mut seen = BTreeSet::new();
        let mut failure = None;
        for round in 0..ROUNDS_MAX {
            let mut ids = self.ids(list)?;
            ids.retain(|id| round < open_rounds || seen.contains(id));
            if ids.is_empty() && round > 0 {
                return Ok(seen.len());
            }
            failure = None;
            for id in ids {
                failure = failure.or(self.call("DELETE", &path_of(&id)).err());
                seen.insert(id);
            }
            std::thread::sleep(ROUND_INTERVAL);
        }
        failure.map_or(Ok(seen.len()), Err)
    }

    fn ids(&self, path: &str) -> Result<Vec<String>, ExitError> {
        let response = self.call("GET", path)?;
        let ids = response.as_array().into_iter().flatten().filter_map(|each| each["Id"].as_str());
        let is_id = |id: &&str| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        Ok(ids.filter(is_id).map(str::to_owned).collect())
    }

    /// Sends a request and returns the JSON body. Status 404 counts as success, because the object is already gone.
    fn call(&self, method: &str, path: &str) -> Result<Value, ExitError> {
        let (status, response) = self.ask(method, path).map_err(|error| self.unreachable_error(&error))?;
        match status {
            200..=299 | 404 => Ok(response),
            _ => Err(ExitError::machine(format!(
                "the Docker Engine at {} answered {status}: {}",
                self.socket.display(),
                response["message"].as_str().unwrap_or("no reason")
            ))),
        }
    }

    /// Returns the ID of a local image, or `None` if the engine does not report one.
    pub(super) fn image_id(&self, image: &str) -> Option<Box<str>> {
        self.call("GET", &format!("/images/{}/json", percent_encode(image))).ok()?["Id"]
            .as_str()
            .map(Into::into)
    }

    /// Checks that the engine's socket accepts connections.
    ///
    /// # Errors
    /// Fails with exit status 3 if it does not.
    pub(crate) fn find_engine(&self) -> Result<(), ExitError> {
        UnixStream::connect(&self.socket).map(drop).map_err(|error| self.unreachable_error(&error))
    }

    fn unreachable_error(&self, error: &io::Error) -> ExitError {
        ExitError::machine(format!(
            "no Docker Engine answers at {}: {error}; start it, or set its path with --docker-socket",
            self.socket.display()
        ))
    }

    /// Sends one request. Returns the status and the body, which is `Null` unless it is JSON.
    fn ask(&self, method: &str, path: &str) -> io::Result<(u16, Value)> {
        let engine = UnixStream::connect(&self.socket)?;
        engine.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        engine.set_write_timeout(Some(REQUEST_TIMEOUT))?;
        let request = ClientRequest::new(Method::of(method), format!("http://docker{path}"));
        let answer = BlockingResponse::fetch(engine, request)?;
        let status = answer.status();
        let mut body = Vec::new();
        answer.take(RESPONSE_BYTES_MAX).read_to_end(&mut body)?;
        Ok((status, serde_json::from_slice(&body).unwrap_or(Value::Null)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::os::unix::net::UnixListener;

    /// Runs a sweep against a mock engine that has the containers `a1` and `a2` and the network `b1`. `refusals` gives, for
    /// each object, the number of DELETE requests that fail with 409. When `b1` is gone, another balancer creates the network
    /// `b2`. Returns the outcome and the objects that remain.
    fn sweep(refusals: [usize; 3]) -> (Result<(usize, usize), ExitError>, Vec<&'static str>) {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine");
        let listener = UnixListener::bind(&socket).unwrap();
        let engine = std::thread::spawn(move || {
            let mut objects: Vec<_> = ["a1", "a2", "b1"].into_iter().zip(refusals).collect();
            for stream in listener.incoming() {
                let stream = stream.unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let Some(request) = head.first() else { break };
                let (status, body) = respond(request, &mut objects);
                write!(&stream, "HTTP/1.0 {status} X\r\n\r\n{body}").unwrap();
            }
            objects.into_iter().map(|(id, _)| id).collect()
        });
        let sweep = Sweep { socket, network: "net".into() };
        let outcome = sweep.run();
        // The mock engine stops when it receives a connection without a request.
        sweep.find_engine().unwrap();
        (outcome, engine.join().unwrap())
    }

    fn respond(request: &str, objects: &mut Vec<(&str, usize)>) -> (u16, Value) {
        if request.starts_with("GET") {
            let prefix = if request.contains("/networks") { 'b' } else { 'a' };
            let listed = objects.iter().filter(|(id, _)| id.starts_with(prefix));
            return (200, listed.map(|(id, _)| json!({ "Id": id })).collect());
        }
        let index = objects.iter().position(|(id, _)| request.contains(&format!("/{id}"))).unwrap();
        if objects[index].1 > 0 {
            objects[index].1 -= 1;
            return (409, json!({ "message": "in progress" }));
        }
        if objects.remove(index).0 == "b1" {
            objects.push(("b2", 0));
        }
        (200, Value::Null)
    }

    #[test]
    fn refusals_are_retried_and_each_object_is_counted_once() {
        let (outcome, left) = sweep([2, 0, 1]);
        assert_eq!((outcome.ok(), left), (Some((2, 1)), vec!["b2"]));
    }

    #[test]
    fn an_unremovable_container_is_reported_and_the_others_are_removed() {
        let (outcome, left) = sweep([usize::MAX, 0, 0]);
        assert!(outcome.is_err_and(|error| error.sentence.contains("409: in progress")));
        assert_eq!(left, ["a1", "b2"]);
    }
}
