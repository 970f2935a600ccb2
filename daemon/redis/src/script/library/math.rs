//! The library `math`.

use std::f64::consts::PI;

use super::{Arguments, Builtin, Library, Values};
use crate::script::{interpreter::Interpreter, value::Lua};

pub static MATH: Library = Library {
    name: "math",
    functions: &[
        Builtin("abs", |_, given| unary(given, f64::abs)),
        Builtin("ceil", |_, given| unary(given, f64::ceil)),
        Builtin("exp", |_, given| unary(given, f64::exp)),
        Builtin("floor", |_, given| unary(given, f64::floor)),
        Builtin("log", |_, given| unary(given, f64::ln)),
        Builtin("log10", |_, given| unary(given, f64::log10)),
        Builtin("sqrt", |_, given| unary(given, f64::sqrt)),
        Builtin("fmod", |_, given| {
            number(given.number(0)? % given.number(1)?)
        }),
        Builtin("pow", |_, given| {
            number(given.number(0)?.powf(given.number(1)?))
        }),
        Builtin("max", |_, given| extreme(given, f64::gt)),
        Builtin("min", |_, given| extreme(given, f64::lt)),
        Builtin("modf", |_, given| {
            let number = given.number(0)?;
            Ok([number.trunc(), number.fract()].map(Lua::Number).into())
        }),
        Builtin("random", random),
        Builtin("randomseed", |lua, given| {
            // it wraps as in C, so a time in milliseconds is a seed
            lua.random = i64::from(given.number(0)? as i64 as i32).cast_unsigned();
            Ok(Vec::new())
        }),
    ],
    constants: &[
        ("huge", || Lua::Number(f64::INFINITY)),
        ("pi", || Lua::Number(PI)),
    ],
    lacking: &[
        "acos", "asin", "atan", "atan2", "cos", "cosh", "deg", "frexp", "ldexp", "mod", "rad",
        "sin", "sinh", "tan", "tanh",
    ],
};

#[expect(clippy::unnecessary_wraps, reason = "the result of a builtin")]
fn number(number: f64) -> Values {
    Ok(vec![Lua::Number(number)])
}

fn unary(given: &Arguments, compute: fn(f64) -> f64) -> Values {
    number(compute(given.number(0)?))
}

fn extreme(given: &Arguments, beats: fn(&f64, &f64) -> bool) -> Values {
    let mut best = given.number(0)?;
    for at in 1..given.values.len() {
        best = Some(given.number(at)?)
            .filter(|next| beats(next, &best))
            .unwrap_or(best);
    }
    number(best)
}

/// The generator is `SplitMix64`.
fn random(lua: &mut Interpreter<'_>, given: &Arguments) -> Values {
    lua.random = lua.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (lua.random ^ (lua.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    let fraction = (mixed >> 11) as f64 / (1_u64 << 53) as f64;
    let (least, most) = match given.values.len() {
        0 => return number(fraction),
        1 => (1, given.integer(0)?),
        _ => (given.integer(0)?, given.integer(1)?),
    };
    if least > most {
        return Err(given.bad(0, "interval is empty"));
    }
    number((fraction * (most - least + 1) as f64).floor() + least as f64)
}
