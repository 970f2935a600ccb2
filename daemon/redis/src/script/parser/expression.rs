//! Parses expressions. Each operator or suffix counts as a level of nesting, because it deepens the tree.

use bytes::Bytes;

use super::{Expression, Parser, Unary};
use crate::{
    error::{Result, shown},
    script::{
        library,
        value::{Lua, Operator},
    },
};

const UNARY_PRIORITY: u8 = 8;

impl Parser<'_> {
    pub(super) fn expression(&mut self) -> Result<Expression> {
        let expression = self.nested(|parser| parser.operation(0))?;
        Ok(self.share_zero(expression))
    }

    /// A number that is folded no further becomes a constant. Lua 5.1 has one for both 0 and -0 in each function.
    fn share_zero(&mut self, mut expression: Expression) -> Expression {
        if let Expression::Literal(Lua::Number(number @ 0.0)) = &mut expression {
            *number = *self.zero.get_or_insert(*number);
        }
        expression
    }

    /// Takes the operators whose priority is above `limit`.
    fn operation(&mut self, limit: u8) -> Result<Expression> {
        let unary = [
            ("not", Unary::Not),
            ("-", Unary::Negate),
            ("#", Unary::Length),
        ];
        let mut left = match unary.into_iter().find(|(text, _)| self.accept(text)) {
            Some((_, unary)) => self.unary(unary)?,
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
            left = self.binary(text, left, right_priority)?;
            self.descend()?;
        }
    }

    fn binary(&mut self, text: &[u8], mut left: Expression, priority: u8) -> Result<Expression> {
        let operator = Operator::of(text);
        // Lua drops a number before `and`, and waits with one that it may fold
        if text != b"and" && !matches!(operator, Some(Operator::Arithmetic(_))) {
            left = self.share_zero(left);
        }
        let right = self.nested(|parser| parser.operation(priority))?;
        if let Some(Operator::Arithmetic(compute)) = operator
            && let (Some(a), Some(b)) = (number(&left), number(&right))
            && compute(a, b).is_finite()
        {
            return Ok(Expression::Literal(Lua::Number(compute(a, b))));
        }
        let right = self.share_zero(right);
        Ok(match operator {
            Some(operator) => {
                Expression::Binary(operator, Box::new([self.share_zero(left), right]))
            }
            None if text == b"and" => Expression::And(Box::new([left, right])),
            None => Expression::Or(Box::new([left, right])),
        })
    }

    fn unary(&mut self, unary: Unary) -> Result<Expression> {
        let operand = self.nested(|parser| parser.operation(UNARY_PRIORITY))?;
        Ok(match (unary, number(&operand)) {
            (Unary::Negate, Some(number)) => Expression::Literal(Lua::Number(-number)),
            _ => Expression::Unary(unary, Box::new(operand)),
        })
    }

    fn parenthesised(&mut self) -> Result<Expression> {
        let inner = self.nested(|parser| parser.operation(0))?;
        self.expect(")")?;
        Ok(match number(&inner) {
            Some(_) => inner,
            None => Expression::First(Box::new(inner)),
        })
    }

    fn operand(&mut self) -> Result<Expression> {
        if let Some(literal) = self.tokens[0].literal.clone() {
            self.advance();
            Ok(Expression::Literal(literal))
        } else if self.accept("...") {
            Ok(Expression::Rest)
        } else if self.accept("function") {
            self.function(Vec::new()).map(Expression::Function)
        } else if self.accept("{") {
            self.table()
        } else {
            let outer = self.depth;
            let operand = self.suffixed();
            self.depth = outer;
            operand
        }
    }

    pub(super) fn variable(&mut self) -> Result<Expression> {
        let name = self.name()?;
        let local = self.variables.iter().rposition(|known| *known == name);
        let global = || library::global(name).map(Expression::Literal);
        let known = local.map(Expression::Variable).or_else(global);
        Ok(known.unwrap_or_else(|| Expression::Unknown(shown(name).into())))
    }

    pub(super) fn field(&mut self) -> Result<Lua> {
        self.name().map(Bytes::copy_from_slice).map(Lua::String)
    }

    /// A variable or parentheses, with the fields and calls that follow.
    pub(super) fn suffixed(&mut self) -> Result<Expression> {
        let mut left = if self.accept("(") {
            self.parenthesised()?
        } else {
            self.variable()?
        };
        loop {
            left = if self.accept(".") {
                match (left, self.field()?) {
                    (Expression::Literal(Lua::Library(library)), Lua::String(name)) => {
                        Expression::Literal(library.get(&name).unwrap_or_default())
                    }
                    (left, name) => Expression::Index(Box::new([left, Expression::Literal(name)])),
                }
            } else if self.accept("[") {
                Expression::Index(Box::new([left, self.expression_before("]")?]))
            } else if self.accept(":") {
                let name = self.field()?;
                let arguments = self.arguments()?.ok_or_else(|| self.unexpected())?;
                Expression::Method(Box::new((left, name)), arguments)
            } else if let Some(arguments) = self.arguments()? {
                Expression::Call(Box::new(left), arguments)
            } else {
                return Ok(left);
            };
            if !matches!(left, Expression::Literal(_)) {
                self.descend()?;
            }
        }
    }

    fn expression_before(&mut self, end: &str) -> Result<Expression> {
        let inner = self.expression()?;
        self.expect(end).map(|()| inner)
    }

    /// `None` if no call follows.
    fn arguments(&mut self) -> Result<Option<Vec<Expression>>> {
        if self.peek() == b"{" || matches!(self.tokens[0].literal, Some(Lua::String(_))) {
            return Ok(Some(vec![self.operand()?]));
        }
        if !self.accept("(") {
            return Ok(None);
        }
        let arguments = if self.peek() == b")" {
            Vec::new()
        } else {
            self.several(Self::expression)?
        };
        self.expect(")").map(|()| Some(arguments))
    }

    fn table(&mut self) -> Result<Expression> {
        let mut entries = Vec::new();
        while !self.accept("}") {
            let key = if self.accept("[") {
                Some(self.expression_before("]")?)
            } else if self.tokens.get(1).is_some_and(|next| next.text == b"=") {
                Some(Expression::Literal(self.field()?))
            } else {
                None
            };
            if key.is_some() {
                self.expect("=")?;
            }
            entries.push((key, self.expression()?));
            if self.peek() != b"}" && !self.accept(";") {
                self.expect(",")?;
            }
        }
        Ok(Expression::Table(entries))
    }
}

fn number(expression: &Expression) -> Option<f64> {
    match expression {
        Expression::Literal(Lua::Number(number)) => Some(*number),
        _ => None,
    }
}
