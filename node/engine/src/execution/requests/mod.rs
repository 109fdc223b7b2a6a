//! The path from a batch of requests to its replies.

pub(super) mod audit;
pub(super) mod batch;
pub mod blocked_clients;
pub(super) mod command_feeds;
pub(super) mod compound;
pub mod dispatch;
pub mod forwarded;
pub(super) mod prefetch;
pub(super) mod reply_overflow;
pub mod round;
pub(super) mod timing;
