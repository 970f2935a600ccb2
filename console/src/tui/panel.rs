//! Drawing that several screens share. It reads the context, and no state of a screen.

pub mod graphs;
pub mod member_table;
