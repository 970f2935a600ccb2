//! Parses Lua 5.1 by recursive descent, which nests no deeper than `NESTING_MAX`.
//!
//! A variable becomes its position among those that are in scope, which begin with `KEYS` and `ARGV`.

mod expression;
mod syntax;

pub use self::syntax::{Block, Expression, Function, Statement, Unary};
use super::{
    NESTING_MAX, compile_error,
    lexer::{Token, is_in_name},
    value::Lua,
};
use crate::error::{Error, Result, shown};

/// As in Lua.
const VARIABLES_MAX: usize = 200;
const RESERVED: &str =
    "and break do else elseif end for function if in local not or repeat return then until while";
const ALWAYS: Expression = Expression::Literal(Lua::Boolean(true));

pub fn parse(tokens: &[Token<'_>]) -> Result<Block> {
    let mut parser = Parser {
        tokens,
        variables: vec![b"KEYS", b"ARGV"],
        depth: 0,
        is_in_loop: false,
        zero: None,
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
    is_in_loop: bool,
    /// The first zero among the constants of the current function, with its sign.
    zero: Option<f64>,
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
            text => self.error(&format!("'{}' is not expected here", shown(text))),
        }
    }

    /// Until the enclosing [`Self::nested`] ends.
    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            return Err(self.error(&format!(
                "ringd does not support more than {NESTING_MAX} levels of nesting"
            )));
        }
        Ok(())
    }

    fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.depth;
        self.descend()?;
        let parsed = parse(self);
        self.depth = outer;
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

    fn declare(&mut self, names: &[&'a [u8]]) -> Result<()> {
        self.variables.extend(names);
        if self.variables.len() > VARIABLES_MAX {
            return Err(self.error(&format!("more than {VARIABLES_MAX} variables")));
        }
        Ok(())
    }

    fn is_at_block_end(&self) -> bool {
        matches!(self.peek(), b"" | b"end" | b"else" | b"elseif" | b"until")
    }

    fn block(&mut self, variables: &[&'a [u8]]) -> Result<Block> {
        let outer = self.variables.len();
        self.declare(variables)?;
        let block = self.statements();
        self.variables.truncate(outer);
        block
    }

    /// Their variables stay in scope.
    fn statements(&mut self) -> Result<Block> {
        let mut block = Vec::new();
        while !self.is_at_block_end()
            && !matches!(block.last(), Some(Statement::Return(_) | Statement::Break))
        {
            block.push(self.nested(Self::statement)?);
            self.accept(";");
        }
        Ok(block)
    }

    fn with_loop<T>(
        &mut self,
        is_in_loop: bool,
        parse: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let outer = std::mem::replace(&mut self.is_in_loop, is_in_loop);
        let parsed = parse(self);
        self.is_in_loop = outer;
        parsed
    }

    fn block_to_end(&mut self, variables: &[&'a [u8]]) -> Result<Block> {
        let block = self.block(variables)?;
        self.expect("end").map(|()| block)
    }

    fn loop_body(&mut self, variables: &[&'a [u8]]) -> Result<Block> {
        self.expect("do")?;
        self.with_loop(true, |parser| parser.block_to_end(variables))
    }

    fn statement(&mut self) -> Result<Statement> {
        if self.accept("local") {
            self.local()
        } else if self.accept("if") {
            self.branches()
        } else if self.accept("for") {
            self.for_loop()
        } else if self.accept("while") {
            Ok(Statement::While(self.expression()?, self.loop_body(&[])?))
        } else if self.accept("repeat") {
            self.with_loop(true, Self::repeat)
        } else if self.accept("do") {
            Ok(Statement::If(vec![(ALWAYS, self.block_to_end(&[])?)]))
        } else if self.accept("function") {
            self.function_statement()
        } else if self.is_in_loop && self.accept("break") {
            Ok(Statement::Break)
        } else if self.accept("return") {
            if self.is_at_block_end() || self.peek() == b";" {
                return Ok(Statement::Return(Vec::new()));
            }
            self.several(Self::expression).map(Statement::Return)
        } else {
            self.call_or_assignment()
        }
    }

    fn local(&mut self) -> Result<Statement> {
        if self.accept("function") {
            let name = self.name()?;
            self.declare(&[name])?;
            return self.function(Vec::new()).map(Statement::LocalFunction);
        }
        let names = self.several(Self::name)?;
        let values = if self.accept("=") {
            self.several(Self::expression)?
        } else {
            Vec::new()
        };
        self.declare(&names)?;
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
            branches.push((ALWAYS, self.block(&[])?));
        }
        self.expect("end")?;
        Ok(Statement::If(branches))
    }

    fn for_loop(&mut self) -> Result<Statement> {
        let names = self.several(Self::name)?;
        let is_numeric = names.len() == 1 && self.accept("=");
        if !is_numeric {
            self.expect("in")?;
        }
        let values = self.several(Self::expression)?;
        match values.len() {
            _ if !is_numeric => Ok(Statement::ForEach(
                names.len(),
                values,
                self.loop_body(&names)?,
            )),
            2 | 3 => Ok(Statement::ForRange(values, self.loop_body(&names)?)),
            _ => Err(self.error("'for' needs a start, a limit and perhaps a step")),
        }
    }

    /// The condition sees the variables of the body, so it becomes its last statement.
    fn repeat(&mut self) -> Result<Statement> {
        let outer = self.variables.len();
        let mut body = self.statements()?;
        self.expect("until")?;
        body.push(Statement::If(vec![(
            self.expression()?,
            vec![Statement::Break],
        )]));
        self.variables.truncate(outer);
        Ok(Statement::While(ALWAYS, body))
    }

    fn function_statement(&mut self) -> Result<Statement> {
        let (mut target, mut parameters) = (self.variable()?, Vec::new());
        while parameters.is_empty() && matches!(self.peek(), b"." | b":") {
            parameters.extend((self.peek() == b":").then_some(&b"self"[..]));
            self.advance();
            self.descend()?;
            target = Expression::Index(Box::new([target, Expression::Literal(self.field()?)]));
        }
        let function = Expression::Function(self.function(parameters)?);
        Ok(Statement::Assign(vec![target], vec![function]))
    }

    /// From its list of parameters to its end.
    fn function(&mut self, mut parameters: Vec<&'a [u8]>) -> Result<Function> {
        self.expect("(")?;
        while self.peek() != b")" && !self.accept("...") {
            parameters.push(self.name()?);
            if !self.accept(",") {
                break;
            }
        }
        self.expect(")")?;
        let outer = self.zero.take();
        let body = self.with_loop(false, |parser| parser.block_to_end(&parameters))?;
        self.zero = outer;
        Ok(Function {
            parameters: parameters.len(),
            body,
        })
    }

    fn call_or_assignment(&mut self) -> Result<Statement> {
        let mut targets = self.several(|parser| parser.nested(Self::suffixed))?;
        let is_call = |target: &mut Expression| {
            matches!(target, Expression::Call(..) | Expression::Method(..))
        };
        if targets.len() == 1
            && let Some(call) = targets.pop_if(is_call)
        {
            return Ok(Statement::Call(call));
        }
        self.expect("=")?;
        Ok(Statement::Assign(targets, self.several(Self::expression)?))
    }
}
