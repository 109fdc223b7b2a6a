//! Queries on a t-digest, which interpolate linearly between points of known rank and value.

use super::t_digest::Centroid;

/// The distribution that a non-empty t-digest describes.
#[derive(Debug, Clone)]
pub struct Quantiles {
    centroids: Vec<Centroid>,
    /// The weight below each centroid, followed by the total.
    below: Vec<f64>,
    /// Ascending in both rank and value, from the minimum at rank 0 to the maximum at the total weight.
    points: Vec<Point>,
}

#[derive(Debug, Clone, Copy)]
struct Point {
    rank: f64,
    value: f64,
}

impl Quantiles {
    pub(super) fn new(mut centroids: Vec<Centroid>, (min, max): (f64, f64)) -> Self {
        let (mut points, mut below, mut total) = (Vec::new(), vec![0.0], 0.0);
        let mut point = |rank, value| points.push(Point { rank, value });
        point(0.0, min);
        for centroid in &centroids {
            // A single observation is exact for its whole rank. A mean is the best estimate only in the middle.
            if centroid.weight == 1 {
                point(total, centroid.mean);
                point(total + 1.0, centroid.mean);
            } else {
                point(total + centroid.weight as f64 / 2.0, centroid.mean);
            }
            total += centroid.weight as f64;
            below.push(total);
        }
        point(total, max);
        centroids.shrink_to_fit();
        Quantiles {
            centroids,
            below,
            points,
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&self.centroids[..])
            + size_of_val(&self.below[..])
            + size_of_val(&self.points[..])
    }

    /// Returns the number of observations.
    pub fn count(&self) -> f64 {
        self.below[self.centroids.len()]
    }

    /// Returns the value below which this `fraction` of the observations lie. It must not be negative.
    pub fn quantile(&self, fraction: f64) -> f64 {
        let rank = fraction * self.count();
        let next = self.points.partition_point(|point| point.rank <= rank);
        let low = self.points[next - 1];
        let Some(high) = self.points.get(next) else {
            return low.value;
        };
        let (behind, ahead) = (rank - low.rank, high.rank - rank);
        let span = behind + ahead;
        let mut value = (low.value * ahead + high.value * behind) / span;
        if !value.is_finite() {
            value = low.value * (ahead / span) + high.value * (behind / span);
        }
        value.clamp(low.value, high.value)
    }

    /// Returns the fraction of observations below `value`, counting half of those equal to it.
    pub fn cdf(&self, value: f64) -> f64 {
        let first = self.centroids.partition_point(|it| it.mean < value);
        let end = self.centroids.partition_point(|it| it.mean <= value);
        if first < end {
            return self.below[first].midpoint(self.below[end]) / self.count();
        }
        match self
            .points
            .split_at(self.points.partition_point(|point| point.value < value))
        {
            ([], _) => 0.0,
            (_, []) => 1.0,
            ([.., low], [high, ..]) => {
                let ranks = high.rank - low.rank;
                let mut passed = ranks * (value - low.value) / (high.value - low.value);
                if !passed.is_finite() {
                    passed = ranks * (value.midpoint(-low.value) / high.value.midpoint(-low.value));
                }
                (low.rank + passed) / self.count()
            }
        }
    }

    /// Returns the mean of the observations between two quantiles.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let (from, to) = ((low * self.count()).floor(), (high * self.count()).ceil());
        let parts = self.centroids.iter().zip(self.below.windows(2));
        let parts = parts.map(|(centroid, ranks)| {
            (
                centroid.mean,
                (ranks[1].min(to) - ranks[0].max(from)).max(0.0),
            )
        });
        let sum: f64 = parts.clone().map(|(mean, weight)| mean * weight).sum();
        if sum.is_finite() {
            return sum / (to - from);
        }
        // Dividing first avoids the overflow, but rounds differently from Redis.
        let shares = parts.map(|(mean, weight)| mean * (weight / (to - from)));
        shares.sum::<f64>().clamp(f64::MIN, f64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trimmed_mean_of_huge_values_is_finite() {
        for (low, high, expected) in [
            (1e308, 1e308, 1e308),
            (-1e308, 1e308, 0.0),
            (f64::MIN, f64::MIN, f64::MIN),
        ] {
            for weight in [1, 3] {
                let centroids = [low, high].map(|mean| Centroid { mean, weight });
                let quantiles = Quantiles::new(centroids.into(), (low, high));
                assert_eq!(quantiles.trimmed_mean(0.0, 1.0), expected);
            }
        }
    }
}
