//! Three web sites follow a live map, and elect one leader among their processes, while a node is killed.

use std::{collections::BTreeMap, fs, os::unix::fs::symlink};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use test_support::{
    client::{Api, http},
    cluster::Cluster,
    command::endpoints,
    holder::pid,
    port::free_port,
    program::Program,
    wait::{GENEROUS, eventually, holds, same},
};

use crate::{
    driver::{file, tool},
    installed::Project,
};

/// Two workers of gunicorn, and one process of each other site.
const PROCESSES: usize = 4;

/// The last page of each process that has responded, by its ID.
type Pages = BTreeMap<u64, Value>;

fn start(project: &Project, site: &str) -> (Program, Api) {
    fs::copy(file("sites").join(site), project.path(site)).expect("copied");
    let port = free_port();
    let (program, arguments) = match site {
        "flask_site.py" => (
            tool("bin/gunicorn"),
            format!("--preload --workers 2 --bind 127.0.0.1:{port} flask_site:app"),
        ),
        "fastapi_site.py" => (
            tool("bin/uvicorn"),
            format!("--port {port} fastapi_site:app"),
        ),
        _ => ("node".into(), format!("{site} {port}")),
    };
    let mut command = project.command(program).into_std();
    let log = project.path(&format!("{site}.log"));
    let program = Program::start_group(command.args(arguments.split(' ')), &log);
    (program, Api::at(http(), &format!("127.0.0.1:{port}")))
}

/// Waits until so many processes show this colour, and one of them leads. Returns its ID and fencing token.
async fn agree(sites: &[Api], processes: usize, colour: &str) -> (u64, u64) {
    let mut pages = Pages::new();
    eventually("the sites agree", GENEROUS, async || {
        // at once, so that both workers get some
        let requests = sites.iter().cycle().take(4 * sites.len());
        let responses = futures_util::future::join_all(requests.map(|site| site.get::<Value>("/")));
        for page in responses.await.into_iter().flatten() {
            pages.insert(page["pid"].as_u64().expect("an ID"), page);
        }
        holds(pages.len() >= processes, format!("{pages:?}"))?;
        for page in pages.values() {
            same("the map", &page["config"], &json!({"site.colour": colour}))?;
            same("a read", &page["read"], &json!(colour))?;
        }
        let leaders = pages
            .iter()
            .filter_map(|(id, page)| Some((*id, page["fence"].as_u64()?)));
        match leaders.collect::<Vec<_>>()[..] {
            [leader] => Ok(leader),
            _ => anyhow::bail!("not one leader: {pages:?}"),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs .ci/clients --install"]
async fn flask_fastapi_and_express_follow_a_map_and_elect_a_leader_through_a_killed_node() {
    let mut cluster = Cluster::start(3).await;
    let project = Project::create(&endpoints(&cluster)).await;
    symlink(
        tool("node_modules/express"),
        project.path("node_modules/express"),
    )
    .expect("a link");
    cluster
        .write(1, "site.colour", &json!("red"), GENEROUS)
        .await;
    let hooks = "gunicorn.conf.py";
    fs::copy(file("sites").join(hooks), project.path(hooks)).expect("copied");
    let names = ["flask_site.py", "fastapi_site.py", "express_site.mjs"];
    let (_programs, sites): (Vec<_>, Vec<_>) =
        names.map(|site| start(&project, site)).into_iter().unzip();
    agree(&sites, PROCESSES, "red").await;

    // all sites began at this node
    cluster.nodes[0].kill9();
    cluster
        .write(1, "site.colour", &json!("green"), GENEROUS)
        .await;
    let (leader, fence) = agree(&sites, PROCESSES, "green").await;

    kill_process(pid(&leader.to_string()), Signal::KILL).expect("killed");
    cluster
        .write(1, "site.colour", &json!("blue"), GENEROUS)
        .await;
    let (successor, next_fence) = agree(&sites, PROCESSES - 1, "blue").await;
    assert!(successor != leader && next_fence > fence);
}
