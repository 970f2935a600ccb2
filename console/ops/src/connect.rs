//! The console's client. It repeats no request by itself: the operator gets an error at once.

use std::time::Duration;

use ringmaster_client::{
    Client, Error,
    admin::{Access, Names},
};

/// Of each request, unless its caller sets another.
const TIMEOUT: Duration = Duration::from_secs(3);
const NAMES: Names = Names {
    program: "ringmaster",
    ca_file: "--ca-file",
    token_file: "--token-file",
};

/// Reads the files of `access`. An error is a mistake of the operator.
pub fn client(endpoints: &[String], access: &Access) -> Result<Client, Error> {
    // for a command, one more request costs less than an unknown outcome
    Ok(Client::with_access(endpoints, access, NAMES, TIMEOUT)?.checking_after(Duration::ZERO))
}
