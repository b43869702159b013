//! Writes the requests of `--command`, with their placeholders filled in.

use super::templates::{Piece, Template};
use crate::options::{KeyChoice, OperationKind, ValueSizes};
use crate::plan::keys::KeyPicker;
use crate::plan::values::{self, scramble};
use crate::plan::{Load, Operation, value_size, write_key, write_value};
use core::fmt::NumBuffer;
use machine::{Rng, Seed};
use wire::resp::{Version, Writer};

/// The number of keys that one request can name: `{key}`, and `{key2}` to `{key9}`.
const KEYS_MAX: usize = 9;

/// Fills in templates on one core.
#[derive(Debug)]
pub(crate) struct TemplateWriter {
    key_size: usize,
    key_count: u64,
    value_sizes: ValueSizes,
    is_sequential: bool,
    /// Draws `{key2}` to `{key9}`, and `__key__`.
    picker: KeyPicker,
    rng: Rng,
    seed: u64,
    argument: Vec<u8>,
}

impl TemplateWriter {
    pub(crate) fn new(load: &Load, core: u16, cores: u16) -> Self {
        Self {
            key_size: load.key_size,
            key_count: load.keys,
            value_sizes: load.value_sizes.clone(),
            is_sequential: load.key_choice == KeyChoice::Sequential,
            picker: KeyPicker::new(load.key_choice, load.keys, core, cores),
            rng: Seed::new(load.seed).derive("core", u64::from(core)).stream("further keys"),
            seed: load.seed,
            argument: Vec::new(),
        }
    }

    /// Appends the commands of a request, and returns their number. `asking` means that `ASKING` precedes the request. It covers only one
    /// command or transaction, so it is repeated before each further one.
    pub(crate) fn write(
        &mut self,
        template: &Template,
        operation: &Operation,
        asking: bool,
        into: &mut Vec<u8>,
    ) -> u32 {
        let mut keys = [operation.key; KEYS_MAX];
        for (distance, key) in (1..).zip(&mut keys[1..template.keys]) {
            *key = match self.is_sequential {
                true => (operation.key + distance) % self.key_count,
                false => self.picker.draw(OperationKind::Get, &mut self.rng),
            };
        }
        let mut writer = Writer::new(into, Version::Two);
        let mut count = template.shape.commands;
        for (index, command) in template.commands.iter().enumerate() {
            if asking && index > 0 && !template.is_in_transaction[index] {
                writer.array(1);
                writer.bulk(b"ASKING");
                count += 1;
            }
            writer.array(command.len());
            for argument in command {
                match &argument[..] {
                    [Piece::Text(text)] => writer.bulk(text),
                    pieces => writer.bulk(self.fill(pieces, template.draws, operation, &keys)),
                }
            }
        }
        count
    }

    /// Returns the key that selects the request's node. The further keys of a request must be in the same slot as `{key}`, so their
    /// values do not matter here.
    pub(crate) fn routing_key(&mut self, template: &Template, operation: &Operation) -> &[u8] {
        self.fill(&template.routing_key, template.draws, operation, &[operation.key; KEYS_MAX])
    }

    /// Returns the key of one of a request's `draws`. It depends only on the operation, so a redirected request keeps its keys.
    fn drawn_key(&mut self, operation: &Operation, draw: u64, draws: u64) -> u64 {
        match draw {
            // While preloading, each placeholder must visit every key.
            _ if operation.version == 0 => (operation.key + draw) % self.key_count,
            _ if self.is_sequential => (operation.key * draws + draw) % self.key_count,
            0 => operation.key,
            _ => {
                let seed =
                    Seed::new(self.seed).derive("draw", scramble(operation.version).wrapping_add(draw));
                self.picker.draw(OperationKind::Get, &mut seed.stream("key"))
            }
        }
    }

    fn append_value(&mut self, key: u64, version: u64) {
        write_value(&mut self.argument, key, version, value_size(&self.value_sizes, key, version));
    }

    fn fill(&mut self, pieces: &[Piece], draws: u64, operation: &Operation, keys: &[u64; KEYS_MAX]) -> &[u8] {
        let Operation { key, version, .. } = *operation;
        self.argument.clear();
        for piece in pieces {
            match piece {
                Piece::Text(text) => self.argument.extend_from_slice(text),
                Piece::Key(index) => write_key(&mut self.argument, keys[*index], self.key_size),
                Piece::DrawnKey(draw) => {
                    let key = self.drawn_key(operation, *draw, draws);
                    write_key(&mut self.argument, key, self.key_size);
                }
                Piece::Value => self.append_value(key, version),
                Piece::DrawnValue { position, draw } => {
                    let key = self.drawn_key(operation, *draw, draws);
                    // Another version gives the value another size and content.
                    let offset = if *position == 0 { 0 } else { scramble(*position) };
                    self.append_value(key, version.wrapping_add(offset) % values::KEYS_MAX);
                }
                Piece::Number => {
                    self.argument.extend_from_slice(key.format_into(&mut NumBuffer::new()).as_bytes())
                }
                Piece::Id => {
                    self.argument.extend_from_slice(version.format_into(&mut NumBuffer::new()).as_bytes())
                }
            }
        }
        &self.argument
    }
}
