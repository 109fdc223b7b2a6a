//! Vector set serialization, compatible with the Redis 8 module:
//!
//! ```text
//! module, dimensions, count, quantization | links << 8, flags, [1: input dimensions, matrix], element ..., 0
//! element    name, [2: attributes], vector, param count, params: id, levels, (count, capacity, id ...) ..., norm and range
//! ```
//! Parts marked `[1: ...]` and `[2: ...]` are present if that flag is set. Each string and integer is preceded by its
//! module opcode. Links are the edges of the HNSW (nearest neighbour) graph, and all are bidirectional. The matrix is
//! the projection of VADD REDUCE; the norm and the quantization range scale a stored vector back to its original.

use super::{Collection, RdbHead};
use crate::formats::aof::RequestBuilder;
use crate::formats::rdb::decoder::Decoder;
use crate::formats::rdb::error::DecodeError;
use crate::formats::rdb::incremental::PartWriter;
use crate::formats::rdb::input::Input;
use crate::formats::rdb::module;
use crate::formats::rdb::module::module_opcode;
use crate::types::vector::{
    DIMENSIONS_MAX, LINKS, LoadedElement, Loader, MATRIX_MAX, Projection, Quantization, Shape,
};
use crate::{EncodeCursor, Value, ValueRef, VectorSet};

/// Header flags.
const PROJECTION: u64 = 1;
const ATTRIBUTES: u64 = 2;

const LINKS_SHIFT: u32 = 8;
/// The HNSW `M` used when the header does not specify one.
const LINKS_DEFAULT: u64 = 16;
/// Position of the format byte in the level word. Format 1 records each level's farthest neighbour; we write 0, so the
/// loader computes it.
const FORMAT_SHIFT: u32 = 24;
const BYTE_MASK: u64 = 0xff;

/// Matrix entries written per step.
const MATRIX_CHUNK: usize = 4096;

const CORRUPT: DecodeError = DecodeError::Corrupt("corrupt vector set");

impl Collection for VectorSet {
    fn size(&self) -> usize {
        self.len()
    }

    fn memory(&self, samples: usize) -> usize {
        self.memory(samples)
    }

    fn rdb_head(&self) -> RdbHead<'_> {
        RdbHead::Count(module::VECTOR_SET as usize)
    }

    fn write_rdb(&self, part_writer: &mut PartWriter<'_>) -> bool {
        // Position 0 is the header, position 1 the matrix, and the rest are the elements.
        if part_writer.at.position == 0 {
            self.write_header(part_writer);
            part_writer.at.position = 1;
        }
        if part_writer.at.position == 1 {
            if !self.write_matrix(part_writer) {
                return false;
            }
            part_writer.at.position = 2;
        }
        while part_writer.at.position - 2 < self.len() as u64 {
            let id = (part_writer.at.position - 2) as u32;
            if !self.write_strings(part_writer, id) {
                return false;
            }
            self.write_links(part_writer, id);
            (part_writer.at.position, part_writer.at.step) = (part_writer.at.position + 1, 0);
        }
        part_writer.length(module_opcode::END);
        true
    }

    /// Emits a single RESTORE, the only way to reproduce the vectors bit for bit, including those projected by REDUCE.
    fn aof_request(&self, builder: &mut RequestBuilder<'_>, _: &mut EncodeCursor) -> bool {
        builder.restore(ValueRef::VectorSet(self));
        true
    }
}

impl VectorSet {
    fn write_header(&self, part_writer: &mut PartWriter<'_>) {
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
        let attributes = if self.count_with_attributes() > 0 {
            ATTRIBUTES
        } else {
            0
        };
        part_writer.module_uint(shape.dimensions as u64);
        part_writer.module_uint(self.len() as u64);
        part_writer.module_uint(quantization | (shape.links as u64) << LINKS_SHIFT);
        part_writer.module_uint(projection | attributes);
        if let Some(projection) = self.projection() {
            part_writer.module_uint(projection.input() as u64);
            part_writer.length(module_opcode::TEXT);
            part_writer.length((projection.entries() * size_of::<f32>()) as u64);
        }
    }

    fn write_matrix(&self, part_writer: &mut PartWriter<'_>) -> bool {
        let Some(projection) = self.projection() else {
            return true;
        };
        while part_writer.at.offset < projection.entries() {
            if part_writer.is_out_of_budget() {
                return false;
            }
            let end = projection
                .entries()
                .min(part_writer.at.offset + MATRIX_CHUNK);
            let entries =
                (part_writer.at.offset..end).map(|index| projection.entry(index).to_le_bytes());
            let bytes: Vec<u8> = entries.flatten().collect();
            part_writer.raw(&bytes);
            part_writer.at.offset = end;
        }
        part_writer.at.offset = 0;
        true
    }

    /// Writes an element's name, attributes and vector. Returns `false` if unfinished.
    fn write_strings(&self, part_writer: &mut PartWriter<'_>, id: u32) -> bool {
        let (name, attributes) = self.name_and_attributes(id);
        while part_writer.at.step < 3 {
            let is_written = match part_writer.at.step {
                0 => part_writer.module_string(name),
                1 if self.count_with_attributes() == 0 => true,
                1 => part_writer.module_string(attributes.unwrap_or_default()),
                _ => part_writer.module_string(&self.raw_of(id).0),
            };
            if !is_written {
                return false;
            }
            part_writer.at.step += 1;
        }
        true
    }

    /// Writes an element's integer parameters. Element IDs start at 1.
    fn write_links(&self, part_writer: &mut PartWriter<'_>, number: u32) {
        let mut params = vec![u64::from(number) + 1, 0];
        for (level, links) in self.neighbours(number).enumerate() {
            params[1] = level as u64;
            let capacity = self.max_links(level).max(links.len());
            params.extend([links.len() as u64, capacity as u64]);
            params.extend(links.iter().map(|link| u64::from(*link) + 1));
        }
        let (_, norm, range) = self.raw_of(number);
        let [norm, range] = [norm, range.unwrap_or(0.0)].map(|it| u64::from(it.to_bits()));
        params.push(range << 32 | norm);
        part_writer.module_uint(params.len() as u64);
        params
            .iter()
            .for_each(|number| part_writer.module_uint(*number));
    }
}

impl<I: Input> Decoder<I> {
    /// Reads a vector set, starting after the module ID.
    pub(crate) fn vector_set(&mut self) -> Result<Value, DecodeError> {
        let (dimensions, count) = (self.size(DIMENSIONS_MAX)?, self.module_uint()?);
        let config = self.module_uint()?;
        let quantization = match config & BYTE_MASK {
            0 => Quantization::None,
            1 => Quantization::Int8,
            2 => Quantization::Binary,
            _ => return Err(CORRUPT),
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
        let flags = self.module_uint()?;
        let projection = match flags & PROJECTION {
            0 => None,
            _ => Some(self.projection(dimensions)?),
        };
        let mut loader = Loader::new(shape, projection, self.rng.bits());
        let mut element = LoadedElement::default();
        for _ in 0..count {
            self.module_string(&mut element.name)?;
            if flags & ATTRIBUTES != 0 {
                self.module_string(&mut element.attributes)?;
            }
            self.module_string(&mut element.vector)?;
            self.links(&mut element, &mut loader)?;
            if !loader.add(&element) {
                return Err(CORRUPT);
            }
        }
        self.expect_opcode(module_opcode::END)?;
        if count == 0 {
            return Err(DecodeError::Empty);
        }
        let set = loader.finish(&mut self.rng);
        set.map(Value::VectorSet).ok_or(CORRUPT)
    }

    fn projection(&mut self, output: usize) -> Result<Projection, DecodeError> {
        let input = self.size(DIMENSIONS_MAX)?;
        if output > input || input * output > MATRIX_MAX {
            return Err(DecodeError::unsupported(
                "a vector set with an oversized projection matrix",
            ));
        }
        self.expect_opcode(module_opcode::TEXT)?;
        Projection::with_matrix(input, output, self.text()?).ok_or(CORRUPT)
    }

    /// Reads an element's integer parameters.
    fn links(
        &mut self,
        element: &mut LoadedElement,
        loader: &mut Loader,
    ) -> Result<(), DecodeError> {
        let mut rest = self.module_uint()?;
        let mut next = |decoder: &mut Self| {
            rest = rest.checked_sub(1).ok_or(CORRUPT)?;
            decoder.module_uint()
        };
        element.id = next(self)?;
        let levels = next(self)?;
        let (level, format) = (levels & BYTE_MASK, levels >> FORMAT_SHIFT & BYTE_MASK);
        if element.id == 0 || format > 1 {
            return Err(CORRUPT);
        }
        for _ in 0..=level {
            if !loader.start_level() {
                return Err(CORRUPT);
            }
            let count = next(self)?;
            next(self)?;
            for _ in 0..count {
                if !loader.add_link(next(self)?) {
                    return Err(CORRUPT);
                }
            }
            if format == 1 {
                next(self)?;
            }
        }
        let floats = next(self)?;
        element.norm = f32::from_bits(floats as u32);
        element.range = f32::from_bits((floats >> 32) as u32);
        if rest == 0 { Ok(()) } else { Err(CORRUPT) }
    }

    /// Reads an integer in `1..=max`.
    fn size(&mut self, max: usize) -> Result<usize, DecodeError> {
        let size = usize::try_from(self.module_uint()?).unwrap_or(usize::MAX);
        (1..=max).contains(&size).then_some(size).ok_or(CORRUPT)
    }
}
