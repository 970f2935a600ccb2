//! The only file that a new commit recompiles.

fn main() -> std::process::ExitCode {
    ringd::main(ringmaster_commit::commit!())
}
