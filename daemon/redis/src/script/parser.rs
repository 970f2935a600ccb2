//! Parses the subset of Lua by recursive descent. Neither the parser nor its tree nests deeper than `NESTING_MAX`.

use bytes::Bytes;

use super::{
    NESTING_MAX, compile_error,
    lexer::{Token, is_in_name},
    value::{Lua, Operator},
};
use crate::error::{Error, Result, shown};

/// As in Lua.
const VARIABLES_MAX: usize = 200;
const UNARY_PRIORITY: u8 = 8;
const RESERVED: &str = "and break do else elseif end for function if in ipairs local not or repeat return then until while";

pub type Block = Vec<Statement>;

/// A variable is a position on the stack, which begins with `KEYS` and `ARGV`.
#[derive(Debug)]
pub enum Statement {
    /// Pushes so many variables.
    Local(usize, Vec<Expression>),
    Assign(usize, Expression),
    Call(Expression),
    /// Runs the first block whose condition holds.
    If(Vec<(Expression, Block)>),
    /// Pushes the index and the item for each run of the block.
    ForEach(Expression, Block),
    Return(Expression),
}

#[derive(Debug)]
pub enum Expression {
    Literal(Lua),
    Variable(usize),
    And(Box<[Expression; 2]>),
    Or(Box<[Expression; 2]>),
    Binary(Operator, Box<[Expression; 2]>),
    Apply(Function, Vec<Expression>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    Not,
    Negate,
    Length,
    List,
    ToNumber,
    Call,
    ProtectedCall,
}

impl Expression {
    fn height(&self) -> usize {
        let operands: &[Self] = match self {
            Self::Literal(_) | Self::Variable(_) => &[],
            Self::And(both) | Self::Or(both) | Self::Binary(_, both) => &both[..],
            Self::Apply(_, all) => all,
        };
        1 + operands.iter().map(Self::height).max().unwrap_or(0)
    }
}

pub fn parse(tokens: &[Token<'_>]) -> Result<Block> {
    let mut parser = Parser {
        tokens,
        variables: vec![b"KEYS", b"ARGV"],
        depth: 0,
    };
    let body = parser.block(&[])?;
    parser.expect("")?;
    Ok(body)
}

struct Parser<'a> {
    /// Never empty: the end stays.
    tokens: &'a [Token<'a>],
    variables: Vec<&'a [u8]>,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> &'a [u8] {
        self.tokens[0].text
    }

    fn advance(&mut self) {
        if self.tokens.len() > 1 {
            self.tokens = &self.tokens[1..];
        }
    }

    fn accept(&mut self, text: &str) -> bool {
        let is_next = self.peek() == text.as_bytes();
        if is_next {
            self.advance();
        }
        is_next
    }

    fn expect(&mut self, text: &str) -> Result<()> {
        self.accept(text)
            .then_some(())
            .ok_or_else(|| self.unexpected())
    }

    fn error(&self, why: &str) -> Error {
        compile_error(self.tokens[0].line, why)
    }

    fn unexpected(&self) -> Error {
        match self.peek() {
            [] => self.error("the script ends too early"),
            text => self.error(&format!("'{}' is not supported here", shown(text))),
        }
    }

    fn check_nesting(&self, levels: usize) -> Result<()> {
        if self.depth + levels > NESTING_MAX {
            return Err(self.error(&format!("more than {NESTING_MAX} levels of nesting")));
        }
        Ok(())
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.check_nesting(1)?;
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// One or more, between commas.
    fn several<T>(&mut self, parse: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut all = vec![parse(self)?];
        while self.accept(",") {
            all.push(parse(self)?);
        }
        Ok(all)
    }

    fn name(&mut self) -> Result<&'a [u8]> {
        let name = self.peek();
        let is_word =
            self.tokens[0].literal.is_none() && name.first().is_some_and(|byte| is_in_name(*byte));
        if !is_word || RESERVED.split(' ').any(|word| word.as_bytes() == name) {
            return Err(self.unexpected());
        }
        self.advance();
        Ok(name)
    }

    fn variable(&mut self) -> Option<usize> {
        let position = self
            .variables
            .iter()
            .rposition(|name| *name == self.peek())?;
        self.advance();
        Some(position)
    }

    fn is_at_block_end(&self) -> bool {
        matches!(self.peek(), b"" | b"end" | b"else" | b"elseif")
    }

    fn block(&mut self, variables: &[&'a [u8]]) -> Result<Block> {
        let (outer, mut block) = (self.variables.len(), Vec::new());
        self.variables.extend(variables);
        while !self.is_at_block_end() && !matches!(block.last(), Some(Statement::Return(_))) {
            block.push(self.nested(Self::statement)?);
            self.accept(";");
        }
        self.variables.truncate(outer);
        Ok(block)
    }

    fn statement(&mut self) -> Result<Statement> {
        if self.accept("local") {
            self.local()
        } else if self.accept("if") {
            self.branches()
        } else if self.accept("for") {
            self.for_each()
        } else if self.accept("return") {
            if self.is_at_block_end() || self.peek() == b";" {
                return Ok(Statement::Return(Expression::Literal(Lua::Nil)));
            }
            self.expression().map(Statement::Return)
        } else if let Some(variable) = self.variable() {
            self.expect("=")?;
            Ok(Statement::Assign(variable, self.expression()?))
        } else {
            self.call().map(Statement::Call)
        }
    }

    fn local(&mut self) -> Result<Statement> {
        let names = self.several(Self::name)?;
        let values = if self.accept("=") {
            self.several(Self::expression)?
        } else {
            Vec::new()
        };
        self.variables.extend(&names);
        if self.variables.len() > VARIABLES_MAX {
            return Err(self.error(&format!("more than {VARIABLES_MAX} variables")));
        }
        Ok(Statement::Local(names.len(), values))
    }

    fn branches(&mut self) -> Result<Statement> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.accept("elseif") {
            let condition = self.expression()?;
            self.expect("then")?;
            branches.push((condition, self.block(&[])?));
        }
        if self.accept("else") {
            branches.push((Expression::Literal(Lua::Boolean(true)), self.block(&[])?));
        }
        self.expect("end")?;
        Ok(Statement::If(branches))
    }

    fn for_each(&mut self) -> Result<Statement> {
        let index = self.name()?;
        if !self.accept(",") {
            return Err(self.error("the only supported loop is 'for i, item in ipairs(list)'"));
        }
        let item = self.name()?;
        self.expect("in")?;
        self.expect("ipairs")?;
        let list = self.between("(", ")")?;
        self.expect("do")?;
        let body = self.block(&[index, item])?;
        self.expect("end")?;
        Ok(Statement::ForEach(list, body))
    }

    fn between(&mut self, open: &str, close: &str) -> Result<Expression> {
        self.expect(open)?;
        let inner = self.expression()?;
        self.expect(close)?;
        Ok(inner)
    }

    fn expression(&mut self) -> Result<Expression> {
        self.nested(|parser| parser.operation(0))
    }

    /// Takes the operators whose priority is above `limit`.
    fn operation(&mut self, limit: u8) -> Result<Expression> {
        let unary = [
            ("not", Function::Not),
            ("-", Function::Negate),
            ("#", Function::Length),
        ];
        let mut left = match unary.into_iter().find(|(text, _)| self.accept(text)) {
            Some((_, function)) => {
                let operand = self.nested(|parser| parser.operation(UNARY_PRIORITY))?;
                Expression::Apply(function, vec![operand])
            }
            None => self.operand()?,
        };
        loop {
            let text = self.peek();
            // `..` and `^` are right-associative
            let (priority, right_priority) = match text {
                b"or" => (1, 1),
                b"and" => (2, 2),
                b"==" | b"~=" | b"<" | b"<=" | b">" | b">=" => (3, 3),
                b".." => (5, 4),
                b"+" | b"-" => (6, 6),
                b"*" | b"/" | b"%" => (7, 7),
                b"^" => (10, 9),
                _ => (0, 0),
            };
            if priority <= limit {
                return Ok(left);
            }
            self.advance();
            self.check_nesting(left.height())?;
            let both = Box::new([
                left,
                self.nested(|parser| parser.operation(right_priority))?,
            ]);
            left = match Operator::of(text) {
                Some(operator) => Expression::Binary(operator, both),
                None if text == b"and" => Expression::And(both),
                None => Expression::Or(both),
            };
        }
    }

    fn operand(&mut self) -> Result<Expression> {
        if let Some(literal) = self.tokens[0].literal.clone() {
            self.advance();
            return Ok(Expression::Literal(literal));
        }
        let mut operand = match self.variable() {
            Some(variable) => Expression::Variable(variable),
            None if self.accept("{") => return self.list(),
            None if self.peek() == b"(" => self.between("(", ")")?,
            None => self.call()?,
        };
        loop {
            let index = if self.peek() == b"[" {
                self.between("[", "]")?
            } else if self.accept(".") {
                Expression::Literal(Lua::String(Bytes::copy_from_slice(self.name()?)))
            } else {
                return Ok(operand);
            };
            self.check_nesting(operand.height())?;
            operand = Expression::Binary(Operator::Index, Box::new([operand, index]));
        }
    }

    fn list(&mut self) -> Result<Expression> {
        let mut items = Vec::new();
        while !self.accept("}") {
            items.push(self.expression()?);
            if self.peek() != b"}" {
                self.expect(",")?;
            }
        }
        Ok(Expression::Apply(Function::List, items))
    }

    fn call(&mut self) -> Result<Expression> {
        if self.accept("tonumber") {
            return Ok(Expression::Apply(
                Function::ToNumber,
                vec![self.between("(", ")")?],
            ));
        }
        self.expect("redis")?;
        self.expect(".")?;
        let function = if self.accept("pcall") {
            Function::ProtectedCall
        } else {
            self.expect("call").map(|()| Function::Call)?
        };
        self.expect("(")?;
        let arguments = self.several(Self::expression)?;
        self.expect(")")?;
        Ok(Expression::Apply(function, arguments))
    }
}
