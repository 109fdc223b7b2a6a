//! The link's machines, alone and in a standby that follows a scripted Redis or Valkey cluster.

#![cfg(test)]

mod attempts;
mod replacements;
mod script;
mod sites;
mod slots;
mod standby;
