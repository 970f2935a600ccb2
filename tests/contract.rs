//! The published API: response formats, error codes, and invalid input.

mod bad_input;
mod batches;
mod blocking_reads;
mod command_line;
mod conditions;
mod data;
mod document;
mod environment;
mod expiry;
mod feed;
mod figures;
mod folders;
mod history;
mod log;
mod oversized;
mod ownership;
mod released_data;
mod representations;
mod texts;
mod threads;
mod times;
mod transport;
mod unread_responses;
mod usage;
mod watch;
mod web_pages;
