//! Replays XDELEX and XACKDEL, which Redis 8 logs and dht does not offer to clients.

use crate::keyspace::Keyspace;
use crate::values::stream::Id;

/// Deletes entries from a stream. `options` are the words `[KEEPREF | DELREF | ACKED] IDS count id…`. With a `group`, only entries that are
/// pending in that group are acknowledged and deleted. Returns `None` if the command is malformed.
pub(crate) fn delete_entries(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    group: Option<&[u8]>,
    options: &[&[u8]],
) -> Option<()> {
    let position =
        |keyword: &str| options.iter().position(|word| word.eq_ignore_ascii_case(keyword.as_bytes()));
    let [count, rest @ ..] = &options[position("IDS")? + 1..] else { return None };
    let ids = rest.get(..wire::resp::integer(count)?.try_into().ok()?)?;
    let ids: Vec<Id> = ids.iter().map(|word| parse_id(word)).collect::<Option<_>>()?;
    let clears_references = position("DELREF").is_some();
    let needs_acknowledgement = position("ACKED").is_some();
    let edited = keyspace.edit_stream(keyspace.key(key), |editor| {
        let groups: Vec<_> = editor.stream().groups().map(|group| group.name.clone()).collect();
        for id in ids {
            if group.is_some_and(|group| editor.acknowledge(group, &[id]) != Some(1)) {
                continue;
            }
            if clears_references {
                groups.iter().for_each(|group| _ = editor.acknowledge(group, &[id]));
            }
            let is_needed = editor
                .stream()
                .groups()
                .any(|group| group.position.last_id < id || group.pending(id).is_some());
            if !(needs_acknowledgement && is_needed) {
                editor.delete(id);
            }
        }
    });
    edited.ok()
}

fn parse_id(word: &[u8]) -> Option<Id> {
    let text = str::from_utf8(word).ok()?;
    let (ms, seq) = text.split_once('-').unwrap_or((text, "0"));
    Some(Id { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
}
