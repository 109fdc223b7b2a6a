//! Dimensionality reduction (`REDUCE`): each output component is a signed sum of all inputs.
//!
//! As in Redis, the signs come from a Hadamard matrix, and RDB files store that matrix even though it can be computed.
//! It is kept in memory only if a file supplied a different one.

/// Maximum number of matrix entries, since RDB files store them all.
pub const MATRIX_MAX: usize = 1 << 24;

/// A linear map from `input` to `output` dimensions.
#[derive(Debug, Clone)]
pub(crate) struct Projection {
    input: usize,
    output: usize,
    /// A custom matrix in row-major order; `None` for the Hadamard matrix.
    matrix: Option<Vec<f32>>,
}

impl Projection {
    /// Creates a Hadamard projection. Requires `output <= input` and a product of at most [`MATRIX_MAX`].
    pub(crate) fn new(input: usize, output: usize) -> Self {
        Projection {
            input,
            output,
            matrix: None,
        }
    }

    /// Creates a projection from a stored matrix. Returns `None` if its size is wrong.
    pub(crate) fn with_matrix(input: usize, output: usize, matrix: &[u8]) -> Option<Self> {
        let (entries, rest) = matrix.as_chunks::<4>();
        if entries.len() != input * output || !rest.is_empty() {
            return None;
        }
        let mut projection = Projection::new(input, output);
        let stored = entries.iter().map(|entry| f32::from_le_bytes(*entry));
        if !stored
            .clone()
            .eq((0..entries.len()).map(|index| projection.entry(index)))
        {
            projection.matrix = Some(stored.collect());
        }
        Some(projection)
    }

    pub(crate) fn input(&self) -> usize {
        self.input
    }

    /// Returns the number of matrix entries.
    pub(crate) fn entries(&self) -> usize {
        self.input * self.output
    }

    /// Returns a matrix entry by row-major index.
    pub(crate) fn entry(&self, index: usize) -> f32 {
        match &self.matrix {
            Some(matrix) => matrix[index],
            None => {
                let common = (index / self.input) & (index % self.input);
                let sign = if common.count_ones().is_multiple_of(2) {
                    1.0
                } else {
                    -1.0
                };
                sign * self.scale()
            }
        }
    }

    fn scale(&self) -> f32 {
        (1.0 / (self.input as f64).sqrt()) as f32
    }

    /// Projects a vector.
    pub(crate) fn apply(&self, vector: &[f32]) -> Vec<f32> {
        if let Some(matrix) = &self.matrix {
            let rows = matrix.chunks(self.input);
            let sum = |row: &[f32]| {
                row.iter()
                    .zip(vector)
                    .map(|(entry, component)| entry * component)
                    .sum()
            };
            return rows.map(sum).collect();
        }
        // All sums at once, by the fast Walsh-Hadamard transform.
        let mut sums: Vec<f64> = vector
            .iter()
            .map(|component| f64::from(*component))
            .collect();
        sums.resize(self.input.next_power_of_two(), 0.0);
        let mut half = 1;
        while half < sums.len() {
            for pair in sums.chunks_mut(half * 2) {
                let (left, right) = pair.split_at_mut(half);
                for (left, right) in left.iter_mut().zip(right) {
                    (*left, *right) = (*left + *right, *left - *right);
                }
            }
            half *= 2;
        }
        let scale = f64::from(self.scale());
        let kept = sums.iter().take(self.output);
        kept.map(|sum| (sum * scale) as f32).collect()
    }

    pub(crate) fn memory(&self) -> usize {
        self.matrix
            .as_ref()
            .map_or(0, |matrix| matrix.capacity() * size_of::<f32>())
    }
}
