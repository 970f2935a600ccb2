//! A new commit recompiles this file, and not the library.

fn main() -> std::process::ExitCode {
    ringd::main(ringmaster_commit::commit!())
}
