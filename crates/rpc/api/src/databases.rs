//! Maps the numbered databases that Redis clients choose by `SELECT` to keyspaces, and back.

/// The keyspace of database 0.
pub const FIRST_DATABASE: &str = "redis";
/// The number of databases that need no setting.
pub const DATABASES: u32 = 16;
const DATABASE_PREFIX: &str = "redis-db-";

/// Returns the keyspace of a database from 0 to 15, unless a setting names another: `redis`, and
/// `redis-db-1` to `redis-db-15`. Its first write creates it.
pub fn database_keyspace(number: u32) -> Option<String> {
    match number {
        0 => Some(FIRST_DATABASE.to_owned()),
        1..DATABASES => Some(format!("{DATABASE_PREFIX}{number}")),
        _ => None,
    }
}

/// Returns the number for which [`database_keyspace`] returns this name.
pub fn database_number(keyspace: &str) -> Option<u32> {
    let number = match keyspace.strip_prefix(DATABASE_PREFIX) {
        Some(digits) => digits.parse().ok()?,
        None => 0,
    };
    // The way back refuses other names, and spellings such as `redis-db-01`.
    (database_keyspace(number)? == keyspace).then_some(number)
}
