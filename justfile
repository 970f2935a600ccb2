# what CI runs
check:
    .ci/run

test:
    cargo test

# a local cluster and the console on it
demo:
    cargo build --bin ringd --bin ringmaster && ./target/debug/ringmaster demo --busy

# one table, compared with etcd and a bare axum echo
bench:
    .ci/optimise && cargo run --release -p bench -- --ringd target/optimised/ringd
