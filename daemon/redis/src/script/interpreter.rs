//! Runs a script by walking its tree. Each step, each copied value and each byte that it reads counts against a limit,
//! which so bounds its memory too.

mod expression;

use std::{mem::replace, vec};

use super::{
    Call, library,
    parser::{Expression, Function, Statement},
    table::Table,
    value::Lua,
};
use crate::{
    environment::{Environment, check_limit},
    error::{Error, Result},
    reply::Reply,
};

/// Of blocks, expressions and calls that run at once. They use the stack of the thread.
const DEPTH_MAX: usize = 128;

impl Call {
    pub fn run(&self, environment: &mut Environment) -> Result<Reply> {
        let mut interpreter = Interpreter {
            call: self,
            environment,
            random: self.nonce.0,
            raised: None,
            tables: Vec::new(),
            closures: Vec::new(),
            cells: Vec::new(),
            frame: Frame::default(),
            depth: 0,
        };
        let globals = self.globals.each_ref().map(|words| {
            let list: Vec<_> = words.iter().cloned().map(Lua::String).collect();
            interpreter.new_table(list.into())
        });
        let returned = interpreter.block(&self.script.body, globals.into())?;
        library::to_reply(&mut interpreter, &first(returned.into_values()), 0)
    }
}

pub struct Interpreter<'a> {
    pub call: &'a Call,
    pub environment: &'a mut Environment,
    /// The state of `math.random`.
    pub random: u64,
    /// The argument of `error`, on its way to a `pcall`.
    pub raised: Option<Lua>,
    pub tables: Vec<Table>,
    closures: Vec<Closure<'a>>,
    /// Every variable that was declared, because a closure may outlive its scope.
    cells: Vec<Lua>,
    frame: Frame,
    depth: usize,
}

#[derive(Default)]
struct Frame {
    /// The cell of each variable in scope.
    variables: Vec<usize>,
    /// The arguments after the parameters.
    rest: Vec<Lua>,
}

pub enum Closure<'a> {
    /// With the cells of the variables that it sees.
    Function(&'a Function, Vec<usize>),
    /// Each call returns the next values.
    Iterator(vec::IntoIter<Vec<Lua>>),
}

enum Flow {
    Next,
    Break,
    Return(Vec<Lua>),
}

impl Flow {
    fn into_values(self) -> Vec<Lua> {
        match self {
            Self::Return(values) => values,
            Self::Next | Self::Break => Vec::new(),
        }
    }

    /// After a run of a loop's body: how the loop ends, if it does.
    fn of_loop(self) -> Option<Self> {
        match self {
            Self::Next => None,
            Self::Break => Some(Self::Next),
            Self::Return(_) => Some(self),
        }
    }
}

fn lacking(name: &str) -> Error {
    Error::lacking(format!("'{name}' in scripts"))
}

pub fn first(values: Vec<Lua>) -> Lua {
    values.into_iter().next().unwrap_or_default()
}

impl<'a> Interpreter<'a> {
    pub fn new_table(&mut self, table: Table) -> Lua {
        self.tables.push(table);
        Lua::Table(self.tables.len() - 1)
    }

    pub fn new_closure(&mut self, closure: Closure<'a>) -> Lua {
        self.closures.push(closure);
        Lua::Closure(self.closures.len() - 1)
    }

    pub fn call(&mut self, function: &Lua, mut arguments: Vec<Lua>) -> Result<Vec<Lua>> {
        let (function, variables) = match function {
            Lua::Builtin(builtin) => return self.nested(|this| builtin.call(this, arguments)),
            Lua::Closure(at) => match &mut self.closures[*at] {
                Closure::Function(function, variables) => (*function, variables.clone()),
                Closure::Iterator(values) => return Ok(values.next().unwrap_or_default()),
            },
            Lua::Lacking(name) => return Err(lacking(name)),
            other => return Err(other.misuse("call")),
        };
        let rest = arguments.split_off(function.parameters.min(arguments.len()));
        arguments.resize(function.parameters, Lua::Nil);
        let outer = replace(&mut self.frame, Frame { variables, rest });
        let flow = self.block(&function.body, arguments);
        self.frame = outer;
        flow.map(Flow::into_values)
    }

    /// One step, one level deeper.
    pub fn nested<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.environment.count_steps(1)?;
        check_limit(
            self.depth,
            DEPTH_MAX,
            "levels of calls, blocks and expressions",
        )?;
        self.depth += 1;
        let result = run(self);
        self.depth -= 1;
        result
    }

    fn declare(&mut self, values: Vec<Lua>) -> Result<()> {
        self.environment.count_steps(values.len())?;
        let cells = self.cells.len()..self.cells.len() + values.len();
        self.frame.variables.extend(cells);
        self.cells.extend(values);
        Ok(())
    }

    fn block(&mut self, block: &'a [Statement], variables: Vec<Lua>) -> Result<Flow> {
        self.nested(|this| {
            let (outer, mut flow) = (this.frame.variables.len(), Flow::Next);
            this.declare(variables)?;
            for statement in block {
                flow = this.statement(statement)?;
                if !matches!(flow, Flow::Next) {
                    break;
                }
            }
            this.frame.variables.truncate(outer);
            Ok(flow)
        })
    }

    fn statement(&mut self, statement: &'a Statement) -> Result<Flow> {
        self.environment.count_steps(1)?;
        match statement {
            Statement::Local(count, values) => {
                let values = self.exactly(*count, values)?;
                self.declare(values)?;
            }
            Statement::LocalFunction(function) => {
                let cell = self.cells.len();
                self.declare(vec![Lua::Nil])?;
                self.cells[cell] = self.closure(function)?;
            }
            Statement::Assign(targets, values) => self.assign(targets, values)?,
            Statement::Call(call) => drop(self.evaluate(call)?),
            Statement::If(branches) => {
                for (condition, block) in branches {
                    if self.evaluate(condition)?.is_true() {
                        return self.block(block, Vec::new());
                    }
                }
            }
            Statement::While(condition, body) => {
                while self.evaluate(condition)?.is_true() {
                    if let Some(flow) = self.block(body, Vec::new())?.of_loop() {
                        return Ok(flow);
                    }
                }
            }
            Statement::ForRange(range, body) => return self.for_range(range, body),
            Statement::ForEach(count, iterator, body) => {
                return self.for_each(*count, iterator, body);
            }
            Statement::Return(values) => return self.evaluate_all(values).map(Flow::Return),
            Statement::Break => return Ok(Flow::Break),
        }
        Ok(Flow::Next)
    }

    /// All expressions are evaluated before the first target changes.
    fn assign(&mut self, targets: &'a [Expression], values: &'a [Expression]) -> Result<()> {
        let mut fields = Vec::new();
        for target in targets {
            if let Expression::Index(both) = target {
                fields.push(self.evaluate_both(both)?);
            }
        }
        let values = self.exactly(targets.len(), values)?;
        self.environment.count_steps(values.len())?;
        for (target, value) in targets.iter().zip(values).rev() {
            let field = fields.pop_if(|_| matches!(target, Expression::Index(_)));
            match (target, field) {
                (Expression::Variable(at), _) => self.cells[self.frame.variables[*at]] = value,
                (_, Some([Lua::Table(at), key])) => self.tables[at].set(key, value)?,
                (_, Some([other, _])) => return Err(other.misuse("set a field of")),
                _ => return Err(Error::invalid("script: attempt to set a global variable")),
            }
        }
        Ok(())
    }

    fn for_range(&mut self, range: &'a [Expression], body: &'a [Statement]) -> Result<Flow> {
        let mut numbers = [1.0; 3];
        for (number, expression) in numbers.iter_mut().zip(range) {
            let value = self.evaluate(expression)?;
            self.environment.count_bytes(value.size())?;
            *number = value.operand()?;
        }
        let [mut at, limit, step] = numbers;
        while if step > 0.0 { at <= limit } else { at >= limit } {
            if let Some(flow) = self.block(body, vec![Lua::Number(at)])?.of_loop() {
                return Ok(flow);
            }
            at += step;
        }
        Ok(Flow::Next)
    }

    fn for_each(
        &mut self,
        count: usize,
        iterator: &'a [Expression],
        body: &'a [Statement],
    ) -> Result<Flow> {
        let mut iterator = self.exactly(3, iterator)?;
        loop {
            let mut values = self.call(&iterator[0], iterator[1..].to_vec())?;
            values.resize(count, Lua::Nil);
            if values[0] == Lua::Nil {
                return Ok(Flow::Next);
            }
            iterator[2] = values[0].clone();
            if let Some(flow) = self.block(body, values)?.of_loop() {
                return Ok(flow);
            }
        }
    }
}
