//! TLS and the login, with the tools of operators, and while the cluster serves.

mod company_ca;
mod failure_log;
mod history;
mod init;
mod names;
mod operator;
mod port;
mod proxy;
mod redis;
mod renewal;
mod rights;
mod switch;
mod uniform;
