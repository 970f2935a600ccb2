//! A new commit recompiles this file, and not the library.

fn main() -> std::process::ExitCode {
    ringmaster::main(ringmaster_commit::commit!())
}
