# what CI runs
check:
    .ci/run

test:
    cargo test

# a local cluster and the console on it
demo:
    cargo build && ./target/debug/ringmaster demo --busy

# one table, compared with etcd and a bare axum echo
bench:
    cargo build --release && cargo run --release -p bench
