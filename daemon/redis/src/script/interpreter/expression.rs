//! Evaluates expressions.

use super::{Closure, Interpreter, first, lacking};
use crate::{
    error::Result,
    script::{
        library::STRING,
        parser::{Expression, Function, Unary},
        table::{Table, slot},
        value::Lua,
    },
};

impl<'a> Interpreter<'a> {
    pub(super) fn evaluate(&mut self, expression: &'a Expression) -> Result<Lua> {
        self.nested(|this| match expression {
            Expression::Literal(value) => Ok(value.clone()),
            Expression::Variable(at) => Ok(this.cells[this.frame.variables[*at]].clone()),
            Expression::Unknown(name) => Err(lacking(name)),
            Expression::Function(function) => this.closure(function),
            Expression::Table(entries) => this.table(entries),
            Expression::First(inner) => this.evaluate(inner),
            Expression::And(both) | Expression::Or(both) => match this.evaluate(&both[0])? {
                left if left.is_true() == matches!(expression, Expression::Or(_)) => Ok(left),
                _ => this.evaluate(&both[1]),
            },
            Expression::Binary(operator, both) => {
                let [left, right] = this.evaluate_both(both)?;
                operator.apply(&left, &right)
            }
            Expression::Unary(unary, operand) => this.unary(*unary, operand),
            Expression::Index(both) => {
                let [object, key] = this.evaluate_both(both)?;
                this.index(&object, &key)
            }
            Expression::Rest | Expression::Call(..) | Expression::Method(..) => {
                this.values(expression).map(first)
            }
        })
    }

    /// Counts their bytes as read.
    pub(super) fn evaluate_both(&mut self, both: &'a [Expression; 2]) -> Result<[Lua; 2]> {
        let both = [self.evaluate(&both[0])?, self.evaluate(&both[1])?];
        self.environment
            .count_bytes(both[0].size() + both[1].size())?;
        Ok(both)
    }

    /// The last one contributes all its values.
    pub(super) fn evaluate_all(&mut self, all: &'a [Expression]) -> Result<Vec<Lua>> {
        let Some((last, others)) = all.split_last() else {
            return Ok(Vec::new());
        };
        let mut values = Vec::with_capacity(all.len());
        for expression in others {
            values.push(self.evaluate(expression)?);
        }
        if matches!(
            last,
            Expression::Rest | Expression::Call(..) | Expression::Method(..)
        ) {
            values.append(&mut self.nested(|this| this.values(last))?);
        } else {
            values.push(self.evaluate(last)?);
        }
        Ok(values)
    }

    pub(super) fn exactly(&mut self, count: usize, all: &'a [Expression]) -> Result<Vec<Lua>> {
        let mut values = self.evaluate_all(all)?;
        values.resize(count, Lua::Nil);
        Ok(values)
    }

    /// Of a call, or of `...`.
    fn values(&mut self, expression: &'a Expression) -> Result<Vec<Lua>> {
        let values = match expression {
            Expression::Call(function, arguments) => {
                let (function, arguments) =
                    (self.evaluate(function)?, self.evaluate_all(arguments)?);
                self.call(&function, arguments)?
            }
            Expression::Method(method, arguments) => {
                let object = self.evaluate(&method.0)?;
                self.environment.count_bytes(method.1.size())?;
                let function = self.index(&object, &method.1)?;
                let arguments = [vec![object], self.evaluate_all(arguments)?].concat();
                self.call(&function, arguments)?
            }
            _ => self.frame.rest.clone(),
        };
        self.environment.count_steps(values.len())?;
        Ok(values)
    }

    pub(super) fn closure(&mut self, function: &'a Function) -> Result<Lua> {
        let variables = self.frame.variables.clone();
        self.environment.count_bytes(size_of_val(&variables[..]))?;
        Ok(self.new_closure(Closure::Function(function, variables)))
    }

    fn table(&mut self, entries: &'a [(Option<Expression>, Expression)]) -> Result<Lua> {
        let (mut items, mut fields) = (Vec::new(), Vec::new());
        for (at, (key, value)) in entries.iter().enumerate() {
            match key {
                Some(key) => fields.push([self.evaluate(key)?, self.evaluate(value)?]),
                None if at + 1 < entries.len() => items.push(self.evaluate(value)?),
                None => items.extend(self.evaluate_all(std::slice::from_ref(value))?),
            }
        }
        let listed = items.len();
        let mut table = Table::from(items);
        for [key, value] in fields {
            self.environment.count_bytes(key.size() + value.size())?;
            // as in Lua, an item overrides a field
            if slot(&key).is_none_or(|at| at >= listed) {
                table.set(key, value)?;
            }
        }
        Ok(self.new_table(table))
    }

    fn unary(&mut self, unary: Unary, operand: &'a Expression) -> Result<Lua> {
        match (unary, self.evaluate(operand)?) {
            (Unary::Not, value) => Ok(Lua::Boolean(!value.is_true())),
            (Unary::Negate, value) => {
                self.environment.count_bytes(value.size())?;
                Ok(Lua::Number(-value.operand()?))
            }
            (Unary::Length, Lua::String(bytes)) => Ok(Lua::count(bytes.len())),
            (Unary::Length, Lua::Table(at)) => Ok(Lua::count(self.tables[at].length())),
            (Unary::Length, other) => Err(other.misuse("get length of")),
        }
    }

    pub fn index(&self, object: &Lua, key: &Lua) -> Result<Lua> {
        match (object, key) {
            (Lua::Table(at), _) => Ok(self.tables[*at].get(key)),
            (Lua::Library(library), Lua::String(name)) => Ok(library.get(name).unwrap_or_default()),
            (Lua::String(_), Lua::String(name)) => Ok(STRING.get(name).unwrap_or_default()),
            (Lua::Library(_) | Lua::String(_), _) => Ok(Lua::Nil),
            _ => Err(object.misuse("index")),
        }
    }
}
