//! The syntax tree of a script.

use crate::script::value::{Lua, Operator};

pub type Block = Vec<Statement>;

#[derive(Debug)]
pub enum Statement {
    /// Declares so many variables.
    Local(usize, Vec<Expression>),
    /// Declares a variable, which the function sees.
    LocalFunction(Function),
    Assign(Vec<Expression>, Vec<Expression>),
    Call(Expression),
    /// Runs the first block whose condition holds.
    If(Vec<(Expression, Block)>),
    While(Expression, Block),
    /// With start, limit and perhaps step. Declares one variable for each run of the block.
    ForRange(Vec<Expression>, Block),
    /// Declares so many variables for each run of the block.
    ForEach(usize, Vec<Expression>, Block),
    Return(Vec<Expression>),
    Break,
}

#[derive(Debug)]
pub enum Expression {
    Literal(Lua),
    Variable(usize),
    /// A global that the library lacks.
    Unknown(String),
    /// `...`
    Rest,
    Function(Function),
    /// Its values in their order, with a key unless they are items of its list.
    Table(Vec<(Option<Expression>, Expression)>),
    /// In parentheses, which keep only the first of several values.
    First(Box<Expression>),
    And(Box<[Expression; 2]>),
    Or(Box<[Expression; 2]>),
    Binary(Operator, Box<[Expression; 2]>),
    Unary(Unary, Box<Expression>),
    Index(Box<[Expression; 2]>),
    Call(Box<Expression>, Vec<Expression>),
    /// The object and the name, and the other arguments.
    Method(Box<(Expression, Lua)>, Vec<Expression>),
}

#[derive(Debug, Clone, Copy)]
pub enum Unary {
    Not,
    Negate,
    Length,
}

#[derive(Debug)]
pub struct Function {
    pub parameters: usize,
    pub body: Block,
}
