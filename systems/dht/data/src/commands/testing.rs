//! Executes data commands in unit tests, without a node. Routing, ACLs, blocking and the memory limit are not involved.

use crate::commands::args::Args;
use crate::commands::row::READONLY;
use crate::commands::table;
use crate::config::{Durability, Limits};
use crate::keyspace::Keyspace;
use crate::keyspace::apply::apply_on_follower;
use crate::keyspace::journal::Journal;
use crate::keyspace::store::Store;
use crate::keyspace::stores::Stores;
use crate::protocol::buffer::Buffer;
use crate::protocol::reply::{Reply, ReplyFormat};
use machine::{Seed, WallTime};

const NOW: WallTime = WallTime::from_millis(1000);

/// Executes requests in order on an empty store, and checks their replies. The words of a request are separated by spaces. A reply is
/// written in RESP2, with spaces between its lines, such as `$2 ab`. The clock stays at [`NOW`].
///
/// The effects are applied to a second store, on which each read-only request must get the same reply. A read after a write therefore also
/// checks that the write was logged correctly.
#[track_caller]
pub(super) fn check(steps: &[(&str, &str)]) {
    let [mut leader, mut follower] = [Seed::new(0); 2].map(Store::whole).map(Stores::from);
    let mut journal = Journal::new(Durability::Batch);
    for &(request, expected) in steps {
        let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let command = table::find(words[0]).expect("the command has a row in the table");
        let command = table::resolve(command, &words).expect("the request matches the command's row");
        let limits = &Limits::default();
        let args = Args { words: command.own_words(&words), blob: None, first_key: None, limits };
        let execute = |stores: &mut Stores, journal: &mut Journal| {
            let mut buffer = Buffer::default();
            // An error is also written as the reply.
            let _ = Reply::write(&mut buffer, ReplyFormat::Resp2, |reply| {
                command.execute(&args, &mut Keyspace::new(stores, journal, NOW), reply)
            });
            buffer.make_contiguous();
            String::from_utf8_lossy(&buffer.bytes).lines().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(execute(&mut leader, &mut journal), expected, "{request}");
        apply_on_follower(&journal.take_batch().1.buffers().concat(), &mut follower)
            .expect("the effects are valid");
        if command.has(READONLY) {
            assert_eq!(execute(&mut follower, &mut Journal::default()), expected, "{request} (follower)");
        }
    }
}
