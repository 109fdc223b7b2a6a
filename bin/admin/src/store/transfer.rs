//! Streams a large object in parts, each of which the library retries separately.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::mem;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use bytes::{Buf, Bytes};
use object_store::path::Path as Key;
use object_store::{MultipartUpload, ObjectStoreExt};
use tokio::task::JoinHandle;

use super::Sink;
use super::bucket::{Bucket, describe};

const PART_BYTES: usize = 8 << 20;
/// S3 allows 10,000 parts, so their size doubles after this many.
const PARTS_PER_SIZE: usize = 2000;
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
            let (client, key) = (self.bucket.client.clone(), self.key.clone());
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

pub(super) struct Upload {
    bucket: Bucket,
    upload: Box<dyn MultipartUpload>,
    unsent: Vec<u8>,
    parts: usize,
    in_flight: InFlight<()>,
    is_finished: bool,
}

impl Upload {
    pub(super) fn start(bucket: Bucket, key: &Key) -> Result<Upload> {
        let upload = bucket.wait(bucket.client.put_multipart(key))?;
        Ok(Upload {
            bucket,
            upload,
            unsent: Vec::new(),
            parts: 0,
            in_flight: VecDeque::new(),
            is_finished: false,
        })
    }

    fn send_part(&mut self) -> Result<()> {
        if self.in_flight.len() == IN_FLIGHT_MAX {
            await_oldest(&self.bucket, &mut self.in_flight)?;
        }
        let request = self.upload.put_part(mem::take(&mut self.unsent).into());
        self.in_flight.push_back(self.bucket.runtime.spawn(request));
        self.parts += 1;
        Ok(())
    }
}

impl Sink for Upload {
    fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let room = (PART_BYTES << (self.parts / PARTS_PER_SIZE)) - self.unsent.len();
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
        self.bucket.wait(self.upload.complete())?;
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
