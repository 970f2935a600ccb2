//! The doctor's steps for a node that will not come back, carried out as printed.

use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, holds},
};

/// The commands after "If it will not come back" in the finding with this code.
async fn way_out(all: &[String], code: &str) -> Vec<String> {
    eventually("the way out", GENEROUS, async || {
        let report = ringmaster(all, &["doctor", "--output", "json"])
            .await
            .json();
        let findings = report["findings"].as_array().into_iter().flatten();
        let fix = findings
            .filter(|f| f["code"] == code)
            .filter_map(|f| f["fix"].as_array());
        let steps = fix.flatten().filter_map(|step| step.as_str());
        let steps = steps.skip_while(|step| !step.starts_with("If it will not come back"));
        let commands: Vec<String> = steps
            .filter_map(|step| Some(step.strip_prefix("$ ")?.to_owned()))
            .collect();
        holds(!commands.is_empty(), report.to_string())?;
        Ok(commands)
    })
    .await
}

/// Starts a node by a printed command. The test's node has the ID, and supplies the port and the directory.
async fn start(cluster: &mut Cluster, index: usize, command: &str) {
    let id = &cluster.nodes[index].id;
    let own = format!("ringd --node-id={id} --port=<a free port> --data-dir=<an empty directory> ");
    let rest = command.strip_prefix(&own).expect(command);
    let flags: Vec<String> = rest.split(' ').map(str::to_owned).collect();
    cluster.run(index, &flags).await;
}

#[tokio::test]
async fn one_of_three_nodes_is_replaced() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    cluster.seed_keys(10).await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    let commands = way_out(&all, "MEMBER_DEAD").await;
    let [new_node, replace, remove] = &commands[..] else {
        panic!("{commands:?}");
    };
    let run = async |command: &str, more: &[&str]| {
        let mut args: Vec<&str> = command.split(' ').skip(1).collect();
        args.extend(more);
        ringmaster(&[], &args).await
    };
    let new = cluster.prepare(1);
    start(&mut cluster, new, new_node).await;
    for command in [remove, replace] {
        eventually("a plan without obstacles", GENEROUS, async || {
            let plan = run(command, &[]).await;
            holds(plan.code == Some(0), plan.err)
        })
        .await;
    }
    let replaced = run(replace, &["--yes"]).await;
    assert_eq!(replaced.code, Some(0), "{replaced:?}");
    succeeds(&all[..2], &["wait", "--members", "3"]).await;
    cluster.reads_seeded_keys(new).await;
}

#[tokio::test]
async fn one_of_two_nodes_starts_again_without_its_data() {
    let mut cluster = Cluster::start_with(2, &FAST_DETECTION).await;
    cluster.seed_keys(10).await;
    cluster.nodes[1].kill9();
    std::fs::remove_dir_all(cluster.data_dir(1)).expect("removed");
    let commands = way_out(&endpoints(&cluster), "QUORUM_LOST").await;
    start(&mut cluster, 1, &commands[0]).await;
    cluster.agree().await;
    cluster.reads_seeded_keys(1).await;
}
