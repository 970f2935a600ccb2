//! Divides a profile of callgrind among the parts of a node, by the names of its functions.
//!
//! A function that names no part, such as one of the standard library, belongs to its callers, in proportion
//! to what their calls cost. Inlined code belongs to the function that contains it.

use std::collections::HashMap;

/// Each part with the paths of its functions. The path that comes first in a name decides, then the longest.
pub const PARTS: [(&str, &[&str]); 12] = [
    ("HTTP", &["hyper", "http", "axum", "tower", "matchit"]),
    ("API", &["ringd::", "bench::"]),
    ("admission, metrics", &["ringd_node", "prometheus"]),
    ("coordinator", &["ringd_replication::coordinator"]),
    ("replica", &["ringd_replication", "ringd_topology"]),
    ("RPC", &["ringd_rpc"]),
    ("storage", &["ringd_storage"]),
    ("sled", &["sled::"]),
    ("tokio", &[]),
    ("allocator", &["mi_", "_mi_", "mimalloc"]),
    ("memcpy, memcmp", &["__mem"]),
    ("other", &[]),
];
const STORAGE: [usize; 2] = [6, 7];
const TOKIO: usize = 8;
const ALLOCATOR: usize = 9;
const COPIES: usize = 10;
const OTHER: usize = 11;
/// Rust's entry points to the allocator, unless they are inlined.
const RUST_ALLOCATOR: [&str; 3] = ["__rust_alloc", "__rust_realloc", "__rust_dealloc"];
/// How many callers deep a part is searched.
const DEPTH: usize = 24;

type Shares = [f64; PARTS.len()];

#[derive(Clone, Copy, Default)]
pub struct Cost {
    pub instructions: f64,
    /// Reallocations included.
    pub allocations: f64,
}

impl Cost {
    fn add(&mut self, other: Cost, times: f64) {
        self.instructions += other.instructions * times;
        self.allocations += other.allocations * times;
    }
}

#[derive(Clone, Default)]
pub struct Counts {
    /// In the order of [`PARTS`].
    pub parts: [Cost; PARTS.len()],
    /// What the threads did that mostly run storage and sled; it is in `parts` too.
    pub storage_threads: Cost,
}

impl Counts {
    pub fn of_thread(profile: &str) -> Self {
        let functions = parse(profile);
        let mut counts = Self::default();
        for (function, shares) in functions.iter().zip(shares(&functions)) {
            for (cost, share) in counts.parts.iter_mut().zip(shares) {
                cost.add(function.own, share);
            }
            counts.parts[OTHER].add(function.own, 1.0 - shares.iter().sum::<f64>());
        }
        let sum =
            |parts: &[usize]| -> f64 { parts.iter().map(|p| counts.parts[*p].instructions).sum() };
        let with_owner = counts.total().instructions - sum(&[ALLOCATOR, COPIES, OTHER]);
        if sum(&STORAGE) > with_owner * 0.75 {
            counts.storage_threads = counts.total();
        }
        counts
    }

    pub fn add(&mut self, other: &Counts, times: f64) {
        for (cost, more) in self.parts.iter_mut().zip(other.parts) {
            cost.add(more, times);
        }
        self.storage_threads.add(other.storage_threads, times);
    }

    pub fn total(&self) -> Cost {
        let mut total = Cost::default();
        self.parts.iter().for_each(|cost| total.add(*cost, 1.0));
        total
    }
}

struct Function {
    part: Option<usize>,
    /// Without the functions that it calls.
    own: Cost,
    /// Their indexes, and the instructions of their calls.
    callers: Vec<(usize, f64)>,
}

/// The format is described in <https://valgrind.org/docs/manual/cl-format.html>.
fn parse(profile: &str) -> Vec<Function> {
    let (mut functions, mut indexes) = (Vec::new(), HashMap::new());
    let mut index_of = |name, functions: &mut Vec<Function>| {
        *indexes.entry(name).or_insert_with(|| {
            functions.push(Function {
                part: part_of(name),
                own: Cost::default(),
                callers: Vec::new(),
            });
            functions.len() - 1
        })
    };
    let number = |line: &str, at| line.split(' ').nth(at)?.parse::<f64>().ok();
    let (mut current, mut call_name) = (0, "");
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("fn=") {
            current = index_of(name, &mut functions);
        } else if let Some(name) = line.strip_prefix("cfn=") {
            call_name = name;
        } else if let Some(calls) = line.strip_prefix("calls=") {
            let called = index_of(call_name, &mut functions);
            let cost = lines.next().and_then(|line| number(line, 1));
            if called != current {
                let call = (current, cost.unwrap_or(0.0));
                functions[called].callers.push(call);
            }
            let is_entry = functions[called].part == Some(ALLOCATOR)
                && functions[current].part != Some(ALLOCATOR);
            if is_entry && call_name.contains("alloc") && !call_name.contains("dealloc") {
                functions[current].own.allocations += number(calls, 0).unwrap_or(0.0);
            }
        } else if line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c)) {
            functions[current].own.instructions += number(line, 1).unwrap_or(0.0);
        }
    }
    functions
}

fn part_of(name: &str) -> Option<usize> {
    if RUST_ALLOCATOR.iter().any(|entry| name.contains(entry)) {
        return Some(ALLOCATOR);
    }
    let position = |path: &str| {
        let begins_path = |at: &usize| *at == 0 || name[..*at].ends_with(['<', ' ', '(', '&', '[']);
        name.match_indices(path).map(|(at, _)| at).find(begins_path)
    };
    let matches = PARTS.iter().enumerate().flat_map(|(part, (_, paths))| {
        let found = move |path: &&str| Some((position(path)?, usize::MAX - path.len(), part));
        paths.iter().filter_map(found)
    });
    // last, because its generic functions contain the inlined tasks of the other parts
    let tokio = || position("tokio::").or(position("mio::")).map(|_| TOKIO);
    matches.min().map(|(_, _, part)| part).or_else(tokio)
}

/// For each function, the shares that belong to the parts. They add up to less than 1 if callers are unknown.
fn shares(functions: &[Function]) -> Vec<Shares> {
    let mut all = vec![Shares::default(); functions.len()];
    for _ in 0..DEPTH {
        for (at, function) in functions.iter().enumerate() {
            let mut shares = Shares::default();
            if let Some(part) = function.part {
                shares[part] = 1.0;
            } else {
                let calls: f64 = function.callers.iter().map(|(_, cost)| cost).sum();
                for (caller, cost) in &function.callers {
                    for (share, of_caller) in shares.iter_mut().zip(all[*caller]) {
                        *share += of_caller * cost / calls.max(1.0);
                    }
                }
            }
            all[at] = shares;
        }
    }
    all
}
