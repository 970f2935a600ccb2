//! Runs a script on one key. Each step, and each byte that an operation reads, counts against a limit.

use bytes::Bytes;

use super::{
    Call, NESTING_MAX,
    parser::{Expression, Function, Statement},
    value::{ARGUMENT_DIGITS, Lua},
};
use crate::{
    command::{self, Parsed},
    entry::Entry,
    error::{Error, Result},
    reply::Reply,
    table,
};

/// Statements, expressions, runs of a loop, and returned values.
const STEPS_MAX: usize = 1000;
const STRING_BYTES_MAX: usize = 4 << 20;
/// For [`Environment::cost`].
const BYTES_OF_A_STEP: usize = 4;

/// What the commands and scripts of one program share, the limits included.
pub struct Environment {
    pub entry: Option<Entry>,
    pub now: u64,
    value_bytes_max: usize,
    steps: usize,
    string_bytes: usize,
}

impl Environment {
    pub fn new(entry: Option<Entry>, now: u64, value_bytes_max: usize) -> Self {
        Self {
            entry,
            now,
            value_bytes_max,
            steps: 0,
            string_bytes: 0,
        }
    }

    /// The work of its scripts so far, in bytes of strings.
    pub fn cost(&self) -> usize {
        self.string_bytes + self.steps * BYTES_OF_A_STEP
    }

    fn count_step(&mut self) -> Result<()> {
        self.steps += 1;
        check_limit(self.steps, STEPS_MAX, "steps")
    }

    fn count_strings(&mut self, operands: &[Lua]) -> Result<()> {
        for operand in operands {
            if let Lua::String(bytes) = operand {
                self.string_bytes += bytes.len();
            }
        }
        check_limit(self.string_bytes, STRING_BYTES_MAX, "bytes of strings")
    }
}

fn check_limit(used: usize, limit: usize, what: &str) -> Result<()> {
    if used > limit {
        return Err(Error::unsupported(format!(
            "ringd does not support more than {limit} {what} in a script or transaction"
        )));
    }
    Ok(())
}

impl Call {
    pub fn run(&self, environment: &mut Environment) -> Result<Reply> {
        let mut interpreter = Interpreter {
            call: self,
            environment,
            stack: Vec::new(),
        };
        let returned = interpreter.block(&self.script.body, &self.globals)?;
        interpreter.reply(&returned.unwrap_or_default(), 0)
    }
}

struct Interpreter<'a> {
    call: &'a Call,
    environment: &'a mut Environment,
    stack: Vec<Lua>,
}

impl Interpreter<'_> {
    /// `Some` if the script returns.
    fn block(&mut self, block: &[Statement], variables: &[Lua]) -> Result<Option<Lua>> {
        self.environment.count_step()?;
        let outer = self.stack.len();
        self.stack.extend_from_slice(variables);
        for statement in block {
            if let Some(returned) = self.statement(statement)? {
                return Ok(Some(returned));
            }
        }
        self.stack.truncate(outer);
        Ok(None)
    }

    fn statement(&mut self, statement: &Statement) -> Result<Option<Lua>> {
        self.environment.count_step()?;
        match statement {
            Statement::Local(count, values) => {
                let mut values = self.evaluate_all(values)?;
                values.resize(*count, Lua::Nil);
                self.stack.append(&mut values);
            }
            Statement::Assign(variable, value) => self.stack[*variable] = self.evaluate(value)?,
            Statement::Call(call) => drop(self.evaluate(call)?),
            Statement::If(branches) => {
                for (condition, block) in branches {
                    if self.evaluate(condition)?.is_true() {
                        return self.block(block, &[]);
                    }
                }
            }
            Statement::ForEach(list, block) => {
                for (index, item) in (1..).zip(self.evaluate(list)?.items()?) {
                    let variables = [Lua::Number(f64::from(index)), item.clone()];
                    if let Some(returned) = self.block(block, &variables)? {
                        return Ok(Some(returned));
                    }
                }
            }
            Statement::Return(value) => return self.evaluate(value).map(Some),
        }
        Ok(None)
    }

    fn evaluate_all(&mut self, all: &[Expression]) -> Result<Vec<Lua>> {
        all.iter().map(|one| self.evaluate(one)).collect()
    }

    fn evaluate(&mut self, expression: &Expression) -> Result<Lua> {
        self.environment.count_step()?;
        match expression {
            Expression::Literal(value) => Ok(value.clone()),
            Expression::Variable(variable) => Ok(self.stack[*variable].clone()),
            Expression::And(both) | Expression::Or(both) => {
                let left = self.evaluate(&both[0])?;
                let decides = left.is_true() == matches!(expression, Expression::Or(_));
                if decides {
                    Ok(left)
                } else {
                    self.evaluate(&both[1])
                }
            }
            Expression::Binary(operator, both) => {
                let both = [self.evaluate(&both[0])?, self.evaluate(&both[1])?];
                self.environment.count_strings(&both)?;
                operator.apply(&both[0], &both[1])
            }
            Expression::Apply(function, arguments) => {
                let arguments = self.evaluate_all(arguments)?;
                self.apply(*function, arguments)
            }
        }
    }

    fn apply(&mut self, function: Function, arguments: Vec<Lua>) -> Result<Lua> {
        if !matches!(function, Function::Not | Function::Length | Function::List) {
            self.environment.count_strings(&arguments)?;
        }
        Ok(match function {
            Function::Not => Lua::Boolean(!arguments[0].is_true()),
            Function::Negate => Lua::Number(-arguments[0].operand()?),
            Function::Length => Lua::Number(arguments[0].length()? as f64),
            Function::List => Lua::List(arguments.into()),
            Function::ToNumber => arguments[0].to_number().map_or(Lua::Nil, Lua::Number),
            Function::Call => self.command(&arguments)?.into(),
            Function::ProtectedCall => self.command(&arguments).or_else(Error::into_reply)?.into(),
        })
    }

    fn command(&mut self, arguments: &[Lua]) -> Result<Reply> {
        let word = |value: &Lua| {
            value
                .to_bytes(ARGUMENT_DIGITS)
                .ok_or_else(|| value.misuse("call a command with"))
        };
        let words: Vec<Bytes> = arguments.iter().map(word).collect::<Result<_>>()?;
        let (name, arguments) = table::look_up(&words)?;
        let environment = &mut *self.environment;
        match command::parse(name, arguments, environment.value_bytes_max)? {
            Parsed::Reply(reply) => Ok(reply),
            Parsed::OnKeys(command, keys)
                if keys.iter().all(|key| Some(key) == self.call.key.as_ref()) =>
            {
                command.apply_repeatedly(keys.len(), &mut environment.entry, environment.now)
            }
            Parsed::OnKeys(..) => Err(Error::unsupported(
                "ringd does not support scripts that use another key than KEYS[1]",
            )),
        }
    }

    fn reply(&mut self, value: &Lua, depth: usize) -> Result<Reply> {
        self.environment.count_step()?;
        check_limit(depth, NESTING_MAX, "levels of nesting")?;
        Ok(match value {
            Lua::Nil | Lua::Boolean(false) => Reply::Null,
            Lua::Boolean(true) => Reply::Integer(1),
            Lua::Number(number) => Reply::Integer(*number as i64),
            Lua::String(bytes) => Reply::Bulk(bytes.clone()),
            Lua::Reply(reply) => Reply::clone(reply),
            Lua::List(_) => {
                let items = value.items()?.map(|item| self.reply(item, depth + 1));
                Reply::Array(items.collect::<Result<_>>()?)
            }
        })
    }
}
