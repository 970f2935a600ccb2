//! The recipes of the docs and of `assets/`, each taken from its page or file and run with a failure.

mod browser;
mod compose;
mod configuration;
mod expiring;
mod gossip_keys;
mod kubernetes;
mod monitoring;
mod nginx;
mod real_clients;
mod service_discovery;
mod settings;
mod watch_page;
mod watch_scripts;
