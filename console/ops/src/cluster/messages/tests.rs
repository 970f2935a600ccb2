use super::*;

#[test]
fn a_refusal_to_move_gets_the_node_and_its_endpoint_in_its_command() {
    let refusal = "[::1]:8081: b keeps running: its address would change; restart it alone first";
    assert_eq!(
        with_restart_command(format!("{refusal}{RESTART_ALONE}")),
        format!("{refusal}, with `ringmaster restart b --endpoint [::1]:8081`")
    );
    for other in [refusal, "a:8081: connection refused"] {
        assert_eq!(with_restart_command(other.to_owned()), other);
    }
}
