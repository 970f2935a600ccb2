//! The only file that a new commit recompiles.

fn main() -> std::process::ExitCode {
    ringmaster::main(ringmaster_commit::commit!())
}
