//! Vector set serialization, compatible with the Redis 8 module:
//!
//! ```text
//! module, dimensions, count, quantization | links << 8, flags, [1: input dimensions, matrix], element ..., 0
//! element    name, [2: attributes], vector, param count, params: id, levels, (count, capacity, id ...) ..., norm and range
//! ```
//! Each string and integer is preceded by its module opcode. All links are bidirectional.

use std::borrow::Cow;

use super::Collection;
use crate::aof::Words;
use crate::db::Position;
use crate::rdb::decoder::{Decoder, Read};
use crate::rdb::error::Flaw;
use crate::rdb::input::Input;
use crate::rdb::module::piece;
use crate::rdb::parts::PartWriter;
use crate::rdb::version::Version;
use crate::rdb::{self, Compression, module};
use crate::vector::{
    DIMENSIONS_MAX, LINKS, LoadedElement, Loading, MATRIX_MAX, Projection, Quantization, Shape,
};
use crate::{StrRef, Value, ValueRef, VectorSet};

/// Header flags.
const PROJECTION: u64 = 1;
const ATTRIBUTES: u64 = 2;

const LINKS_SHIFT: u32 = 8;
/// The HNSW `M` used when the header does not specify one.
const LINKS_DEFAULT: u64 = 16;
/// Position of the format byte in the level word. Format 1 records each level's worst link; we write 0, so the loader
/// computes it.
const LONGEST_SHIFT: u32 = 24;
const BITS: u64 = 0xff;

/// Matrix entries written per step.
const ENTRIES: usize = 4096;

const DAMAGED: Flaw = Flaw::Damaged("a vector set that is damaged");

impl Collection for VectorSet {
    fn size(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    /// Module values are dispatched by module ID in `rdb/module.rs`.
    fn reader<I: Input>(_: u8, _: Version) -> Option<Read<I>> {
        None
    }

    fn number(&self) -> u8 {
        module::VALUE
    }

    /// The encoding starts with the module ID.
    fn whole(&self) -> Result<Cow<'_, [u8]>, usize> {
        Err(module::VECTOR_SET as usize)
    }

    fn write(&self, part_writer: &mut PartWriter<'_>) -> bool {
        // Unit 0 is the header, unit 1 the matrix, and the rest are the elements.
        if part_writer.at.unit == 0 {
            self.write_head(part_writer);
            part_writer.at.unit = 1;
        }
        if part_writer.at.unit == 1 {
            if !self.write_matrix(part_writer) {
                return false;
            }
            part_writer.at.unit = 2;
        }
        while part_writer.at.unit - 2 < self.len() as u64 {
            let number = (part_writer.at.unit - 2) as u32;
            if !self.write_texts(part_writer, number) {
                return false;
            }
            self.write_links(part_writer, number);
            (part_writer.at.unit, part_writer.at.skip) = (part_writer.at.unit + 1, 0);
        }
        part_writer.length(piece::END);
        true
    }

    /// Emits a single RESTORE, the only way to reproduce the vectors bit for bit, including reduced ones.
    fn request(&self, words: &mut Words<'_>, _: &mut Position) -> bool {
        let mut payload = Vec::new();
        rdb::dump(ValueRef::VectorSet(self), Compression::Lzf, &mut payload);
        words.begin(&[b"RESTORE"]);
        words.print(0);
        words.add(StrRef::Bytes(&payload));
        true
    }
}

impl VectorSet {
    fn write_head(&self, part_writer: &mut PartWriter<'_>) {
        let shape = self.shape();
        let quantization = match shape.quantization {
            Quantization::None => 0,
            Quantization::Int8 => 1,
            Quantization::Binary => 2,
        };
        let projection = if self.projection().is_some() {
            PROJECTION
        } else {
            0
        };
        let attributes = if self.with_attributes() > 0 {
            ATTRIBUTES
        } else {
            0
        };
        write_number(part_writer, shape.dimensions as u64);
        write_number(part_writer, self.len() as u64);
        write_number(
            part_writer,
            quantization | (shape.links as u64) << LINKS_SHIFT,
        );
        write_number(part_writer, projection | attributes);
        if let Some(projection) = self.projection() {
            write_number(part_writer, projection.input() as u64);
            part_writer.length(piece::TEXT);
            part_writer.length((projection.entries() * size_of::<f32>()) as u64);
        }
    }

    fn write_matrix(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let Some(projection) = self.projection() else {
            return true;
        };
        while part_writer.at.offset < projection.entries() {
            if part_writer.is_tired() {
                return false;
            }
            let end = projection.entries().min(part_writer.at.offset + ENTRIES);
            let entries =
                (part_writer.at.offset..end).map(|place| projection.entry(place).to_le_bytes());
            let bytes: Vec<u8> = entries.flatten().collect();
            part_writer.raw(&bytes);
            part_writer.at.offset = end;
        }
        part_writer.at.offset = 0;
        true
    }

    /// Writes an element's name, attributes and vector. Returns `false` if unfinished.
    fn write_texts(&self, part_writer: &mut PartWriter<'_>, number: u32) -> bool {
        let (name, attributes) = self.texts(number);
        // Each takes two steps: the opcode, then the string.
        while part_writer.at.skip < 6 {
            let is_left_out = part_writer.at.skip / 2 == 1 && self.with_attributes() == 0;
            if is_left_out {
                part_writer.at.skip += 2;
                continue;
            }
            if part_writer.at.skip.is_multiple_of(2) {
                if part_writer.is_tired() {
                    return false;
                }
                part_writer.length(piece::TEXT);
                part_writer.at.skip += 1;
            }
            let is_written = match part_writer.at.skip / 2 {
                0 => part_writer.text(StrRef::Bytes(name)),
                1 => part_writer.text(StrRef::Bytes(attributes.unwrap_or_default())),
                _ => part_writer.text(StrRef::Bytes(&self.raw_of(number).0)),
            };
            if !is_written {
                return false;
            }
            part_writer.at.skip += 1;
        }
        true
    }

    /// Writes an element's integer parameters. Element IDs start at 1.
    fn write_links(&self, part_writer: &mut PartWriter<'_>, number: u32) {
        let mut numbers = vec![u64::from(number) + 1, 0];
        for (level, links) in self.neighbours(number).enumerate() {
            numbers[1] = level as u64;
            let room = self.room(level).max(links.len());
            numbers.extend([links.len() as u64, room as u64]);
            numbers.extend(links.iter().map(|link| u64::from(*link) + 1));
        }
        let (_, length, range) = self.raw_of(number);
        let [length, range] = [length, range.unwrap_or(0.0)].map(|it| u64::from(it.to_bits()));
        numbers.push(range << 32 | length);
        write_number(part_writer, numbers.len() as u64);
        numbers
            .iter()
            .for_each(|number| write_number(part_writer, *number));
    }
}

fn write_number(part_writer: &mut PartWriter<'_>, number: u64) {
    part_writer.length(piece::UNSIGNED);
    part_writer.length(number);
}

impl<I: Input> Decoder<I> {
    /// Reads a vector set, starting after the module ID.
    pub(crate) fn vector_set(&mut self) -> Result<Value, Flaw> {
        let (dimensions, count) = (self.size(DIMENSIONS_MAX)?, self.number()?);
        let config = self.number()?;
        let quantization = match config & BITS {
            0 => Quantization::None,
            1 => Quantization::Int8,
            2 => Quantization::Binary,
            _ => return Err(DAMAGED),
        };
        let links = match config >> LINKS_SHIFT & 0xffff {
            0 => LINKS_DEFAULT,
            links => links,
        };
        let shape = Shape {
            dimensions,
            quantization,
            links: (links as usize).clamp(*LINKS.start(), *LINKS.end()),
        };
        let flags = self.number()?;
        let projection = match flags & PROJECTION {
            0 => None,
            _ => Some(self.projection(dimensions)?),
        };
        let mut loading = Loading::new(shape, projection, self.rng.bits());
        let mut element = LoadedElement::default();
        for _ in 0..count {
            self.piece_text(&mut element.name)?;
            if flags & ATTRIBUTES != 0 {
                self.piece_text(&mut element.attributes)?;
            }
            self.piece_text(&mut element.vector)?;
            self.links(&mut element, &mut loading)?;
            if !loading.add(&element) {
                return Err(DAMAGED);
            }
        }
        self.piece(piece::END)?;
        if count == 0 {
            return Err(Flaw::Empty);
        }
        let set = loading.finish(&mut self.rng);
        set.map(Value::VectorSet).ok_or(DAMAGED)
    }

    fn projection(&mut self, output: usize) -> Result<Projection, Flaw> {
        let input = self.size(DIMENSIONS_MAX)?;
        if output > input || input * output > MATRIX_MAX {
            return Err(Flaw::foreign("a vector set with too large a matrix"));
        }
        self.piece(piece::TEXT)?;
        Projection::with_matrix(input, output, self.text()?).ok_or(DAMAGED)
    }

    /// Reads an element's integer parameters.
    fn links(&mut self, element: &mut LoadedElement, loading: &mut Loading) -> Result<(), Flaw> {
        let mut rest = self.number()?;
        let mut next = |decoder: &mut Self| {
            rest = rest.checked_sub(1).ok_or(DAMAGED)?;
            decoder.number()
        };
        element.id = next(self)?;
        let levels = next(self)?;
        let (level, form) = (levels & BITS, levels >> LONGEST_SHIFT & BITS);
        if element.id == 0 || form > 1 {
            return Err(DAMAGED);
        }
        for _ in 0..=level {
            if !loading.level() {
                return Err(DAMAGED);
            }
            let count = next(self)?;
            next(self)?;
            for _ in 0..count {
                if !loading.link(next(self)?) {
                    return Err(DAMAGED);
                }
            }
            if form == 1 {
                next(self)?;
            }
        }
        let floats = next(self)?;
        element.length = f32::from_bits(floats as u32);
        element.range = f32::from_bits((floats >> 32) as u32);
        if rest == 0 { Ok(()) } else { Err(DAMAGED) }
    }

    /// Reads an integer in `1..=max`.
    fn size(&mut self, most: usize) -> Result<usize, Flaw> {
        let size = usize::try_from(self.number()?).unwrap_or(usize::MAX);
        (1..=most).contains(&size).then_some(size).ok_or(DAMAGED)
    }
}
