//! The operations guide, `docs/operations-guide.md`: its commands as printed, and the
//! behaviour that it describes, by section.

mod bootstrap;
mod forming;
mod page;
mod printed;
mod recovery;
mod restart;
mod troubleshooting;
