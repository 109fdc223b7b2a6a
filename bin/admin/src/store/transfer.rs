//! Streams a large object in parts, each of which the library retries separately.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::mem;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use bytes::{Buf, Bytes};
use object_store::path::Path as Key;
use object_store::{Error, MultipartUpload, ObjectStoreExt};
use tokio::task::JoinHandle;

use super::Sink;
use super::bucket::{Bucket, describe};

const PART_BYTES: usize = 8 << 20;
/// Azure's limit, which is below that of S3.
const PART_BYTES_MAX: u64 = 4000 << 20;
/// Of the 10,000 parts that S3 allows, this many have one size, as Cloudflare R2 requires.
const EQUAL_PARTS: u64 = 9000;
/// If a file outgrows those, the size doubles after this many.
const PARTS_PER_SIZE: u64 = 100;
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
const IN_FLIGHT_MAX: usize = 2;

type InFlight<T> = VecDeque<JoinHandle<object_store::Result<T>>>;

fn await_oldest<T>(bucket: &Bucket, requests: &mut InFlight<T>) -> Result<Option<T>> {
    let wait = |request: JoinHandle<object_store::Result<T>>| {
        bucket.runtime.block_on(request)?.map_err(describe)
    };
    requests.pop_front().map(wait).transpose()
}

pub(super) struct Download {
    bucket: Bucket,
    key: Key,
    unrequested: Range<u64>,
    in_flight: InFlight<Bytes>,
    unread: Bytes,
}

impl Download {
    pub(super) fn new(bucket: Bucket, key: Key, size: u64) -> Download {
        Download {
            bucket,
            key,
            unrequested: 0..size,
            in_flight: VecDeque::new(),
            unread: Bytes::new(),
        }
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.in_flight.len() < IN_FLIGHT_MAX && !self.unrequested.is_empty() {
            let end = self
                .unrequested
                .end
                .min(self.unrequested.start + PART_BYTES as u64);
            let range = mem::replace(&mut self.unrequested.start, end)..end;
            let (client, key) = (self.bucket.client().clone(), self.key.clone());
            self.in_flight.push_back(
                self.bucket
                    .runtime
                    .spawn(async move { client.get_range(&key, range).await }),
            );
        }
        if self.unread.is_empty() {
            self.unread = await_oldest(&self.bucket, &mut self.in_flight)
                .map_err(io::Error::other)?
                .unwrap_or_default();
        }
        (&mut self.unread).reader().read(buffer)
    }
}

/// Returns the size of the part with this index. The equal parts hold twice the expected size.
fn part_bytes(expected_bytes: u64, index: u64) -> u64 {
    let equal = expected_bytes
        .div_ceil(EQUAL_PARTS / 2)
        .max(PART_BYTES as u64);
    let doublings = (index + 1)
        .saturating_sub(EQUAL_PARTS)
        .div_ceil(PARTS_PER_SIZE);
    equal
        .saturating_mul(2_u64.saturating_pow(doublings as u32))
        .min(PART_BYTES_MAX)
}

pub(super) struct Upload {
    bucket: Bucket,
    upload: Box<dyn MultipartUpload>,
    unsent: Vec<u8>,
    key: Key,
    expected_bytes: u64,
    sent_bytes: u64,
    parts: u64,
    in_flight: InFlight<()>,
    is_finished: bool,
}

impl Upload {
    pub(super) fn start(bucket: Bucket, key: Key, expected_bytes: u64) -> Result<Upload> {
        let upload = bucket.wait(bucket.client().put_multipart(&key))?;
        Ok(Upload {
            bucket,
            upload,
            unsent: Vec::new(),
            key,
            expected_bytes,
            sent_bytes: 0,
            parts: 0,
            in_flight: VecDeque::new(),
            is_finished: false,
        })
    }

    fn send_part(&mut self) -> Result<()> {
        if self.in_flight.len() == IN_FLIGHT_MAX {
            await_oldest(&self.bucket, &mut self.in_flight)?;
        }
        self.sent_bytes += self.unsent.len() as u64;
        let request = self.upload.put_part(mem::take(&mut self.unsent).into());
        self.in_flight.push_back(self.bucket.runtime.spawn(request));
        self.parts += 1;
        Ok(())
    }
}

impl Sink for Upload {
    fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let room = part_bytes(self.expected_bytes, self.parts) as usize - self.unsent.len();
            if room == 0 {
                self.send_part()?;
            }
            let (fitting, rest) = bytes.split_at(room.min(bytes.len()));
            self.unsent.reserve_exact(room);
            self.unsent.extend_from_slice(fitting);
            bytes = rest;
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        self.send_part()?;
        while await_oldest(&self.bucket, &mut self.in_flight)?.is_some() {}
        self.bucket.wait(async {
            let result = self.upload.complete().await;
            // After a lost reply, the retry finds the object in place of the upload.
            if matches!(result, Err(Error::NotFound { .. }))
                && let Ok(found) = self.bucket.client().head(&self.key).await
                && found.size == self.sent_bytes
            {
                return Ok(());
            }
            result.map(drop)
        })?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if !self.is_finished {
            self.in_flight.iter().for_each(JoinHandle::abort);
            // If the server is unreachable, the parts remain until the bucket's lifecycle rule removes them.
            let _ = self
                .bucket
                .runtime
                .block_on(async { tokio::time::timeout(ABORT_TIMEOUT, self.upload.abort()).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_equal_up_to_twice_the_estimate_and_last_far_beyond_it() {
        for expected in [0, 16 << 30, 485 << 30, 5 << 40] {
            let sizes = Vec::from_iter((0..10_000).map(|index| part_bytes(expected, index)));
            let equal = sizes.iter().take_while(|&&size| size == sizes[0]);
            assert!(equal.sum::<u64>() >= 2 * expected, "{expected}");
            assert!(sizes.iter().sum::<u64>() > 1 << 40, "{expected}");
            assert!(sizes.iter().all(|size| (5 << 20..=5 << 30).contains(size)));
        }
        assert_eq!(part_bytes(32 << 30, 0), 8 << 20);
        assert_eq!(part_bytes(u64::MAX, 50_000), PART_BYTES_MAX);
    }
}
