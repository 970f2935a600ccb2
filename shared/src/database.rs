//! The databases of the Redis port. A database is a prefix of the stored key, and database 0 has none.

/// No key of database 0 begins with it.
pub const RESERVED_PREFIX: &str = "redis-db:";

/// What the stored keys of a database begin with.
pub fn prefix(database: u16) -> String {
    match database {
        0 => String::new(),
        number => format!("{RESERVED_PREFIX}{number}:"),
    }
}
