//! Command lines that are valid, but probably mean something else.
//!
//! A person is refused. A script gets a warning, because it may mean what it says.

use std::io::{IsTerminal, stderr, stdin};

pub fn is_person() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// The refusal for a person, or else the warning for a script.
pub fn refusal_or_warning(why: String) -> Result<String, String> {
    if is_person() {
        Err(why)
    } else {
        Ok(format!("warning: {why}"))
    }
}
