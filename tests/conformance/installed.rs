//! The packages install outside the checkout, and the examples of the manual run with them.

use std::{env, fs, path::PathBuf, process::Stdio};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    access::AccessFiles,
    binaries::{binaries, workspace},
    cluster::Cluster,
    command::LONG,
    holder::pid,
    process,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{
    driver::{file, tool},
    native::output,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A directory of an application, with the wheel and the tarball installed.
pub struct Project {
    dir: TempDir,
    environment: Vec<(&'static str, String)>,
}

impl Project {
    pub async fn create(endpoints: &[String]) -> Self {
        let project = Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            environment: vec![("RINGMASTER_ENDPOINTS", endpoints.join(","))],
        };
        let mut pack = project.command(workspace().join(".ci/clients"));
        output(pack.args(["--pack", "."])).await;
        let wheel = format!("ringmaster_client-{VERSION}-py3-none-any.whl");
        project.pip_install(&wheel, "packages").await;
        project.write("package.json", r#"{"type": "module"}"#);
        let tarball = format!("./ringmaster-client-{VERSION}.tgz");
        let install = ["install", "--offline", "--no-audit", &tarball];
        output(project.command("npm").args(install)).await;
        project
    }

    async fn pip_install(&self, what: &str, target: &str) {
        let mut pip = self.command(tool("bin/pip"));
        pip.args([
            "install",
            "--no-index",
            "--no-build-isolation",
            "--no-compile",
        ]);
        output(pip.args(["--target", target, what])).await;
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("written");
    }

    pub fn command(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = process::async_command(program.into());
        command
            .current_dir(&self.dir)
            .envs(self.environment.clone());
        command.env("PYTHONPATH", self.path("packages"));
        let programs = binaries().ringd.parent().expect("a directory").display();
        command.env(
            "PATH",
            format!("{programs}:{}", env::var("PATH").expect("a PATH")),
        );
        command
    }

    /// Runs an example. It must print what its comments after `print` or `console.log` show.
    async fn run(&self, language: &str, code: &str) {
        let (program, name, print, comment) = match language {
            "cjs" => (
                tool("node_modules/.bin/jest"),
                "example.test.cjs",
                "console.log(",
                " // ",
            ),
            "python" => (tool("bin/python"), "example.py", "print(", "  # "),
            _ => ("node".into(), "example.js", "console.log(", " // "),
        };
        self.write(name, code);
        let mut command = self.command(program);
        let printed = if code.contains("SIGTERM") {
            output_with_sigterm(command.arg(name)).await
        } else {
            output(command.arg(name)).await
        };
        let prints = code.lines().filter(|line| line.contains(print));
        for (_, shown) in prints.filter_map(|line| line.split_once(comment)) {
            assert!(printed.contains(shown), "{code}\nprinted {printed}");
        }
    }
}

/// Sends the signal after the first line. The program must then succeed.
async fn output_with_sigterm(command: &mut Command) -> String {
    command.env("PYTHONUNBUFFERED", "1").stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().expect("it starts");
    let (mut out, mut text) = (
        BufReader::new(child.stdout.take().expect("piped")),
        String::new(),
    );
    let run = async {
        out.read_line(&mut text).await?;
        kill_process(pid(&child.id().expect("it runs").to_string()), Signal::TERM)?;
        out.read_to_string(&mut text).await?;
        child.wait().await
    };
    let status = timeout(LONG, run).await.expect("it exits in time");
    assert!(status.expect("a status").success(), "{command:?}: {text}");
    text
}

/// All blocks of a page in this language. There must be some.
fn examples(page: &str, language: &str) -> Vec<String> {
    let page = fs::read_to_string(workspace().join(page)).expect("readable");
    let start = format!("```{language}\n");
    let blocks = page.split(&start).skip(1);
    let blocks = blocks.filter_map(|rest| Some(rest.split_once("```")?.0.to_owned()));
    let blocks: Vec<_> = blocks.collect();
    assert!(!blocks.is_empty());
    blocks
}

#[test]
fn the_clients_have_the_version_of_the_workspace() {
    for name in [
        "python/pyproject.toml",
        "python/ringmaster_client/_settings.py",
        "python/README.md",
        "node/package.json",
        "node/src/settings.js",
        "node/README.md",
    ] {
        let text = fs::read_to_string(workspace().join("console/sdk").join(name));
        assert!(text.expect("readable").contains(VERSION), "{name}");
    }
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn the_examples_run_with_the_installed_packages() {
    let files = AccessFiles::create(1);
    let cluster = Cluster::start_secure(1, &files).await;
    let address = format!("127.0.0.1:{}", cluster.nodes[0].port);
    let mut project = Project::create(std::slice::from_ref(&address)).await;
    for (variable, name) in [
        ("RINGMASTER_CA_FILE", "certs/ca.crt"),
        ("RINGMASTER_TOKEN_FILE", "admin.token"),
    ] {
        let path = files.path(name).display().to_string();
        project.environment.push((variable, path));
    }
    for (page, language) in [
        ("README.md", "python"),
        ("docs/using/recipes.md", "python"),
        ("console/sdk/python/README.md", "python"),
        ("console/sdk/node/README.md", "js"),
        ("console/sdk/node/README.md", "cjs"),
    ] {
        for code in examples(page, language) {
            let demo = ["localhost:8081", "localhost:8082", "localhost:8083"];
            let code = demo
                .iter()
                .fold(code, |code, node| code.replace(node, &address));
            project.run(language, &code).await;
        }
        // each page begins without keys
        let api = cluster.api(0);
        let listed: Value = api.get("/api/v1/data").await.expect("a listing");
        let keys = listed["keys"].as_array().expect("keys").iter();
        let body = json!({"entries": keys.map(|key| json!({"key": key})).collect::<Vec<_>>()});
        let deleted = api.send(reqwest::Method::POST, "/api/v1/batch/delete", Some(&body));
        assert_eq!(deleted.await.expect("a response").status, 200);
    }
}

#[tokio::test]
#[ignore = "needs .ci/clients --install"]
async fn the_installed_packages_have_types_and_python_installs_from_git() {
    let project = Project::create(&[]).await;
    for name in ["typed.py", "typed.ts"] {
        fs::copy(file("native").join(name), project.path(name)).expect("copied");
    }
    project.write(
        "typed.cts",
        r#"import { Client } from "ringmaster-client"; new Client();"#,
    );
    let mut mypy = project.command(tool("bin/mypy"));
    output(mypy.args(["--strict", "typed.py"])).await;
    let mut tsc = project.command(tool("node_modules/.bin/tsc"));
    tsc.args([
        "--strict",
        "--noEmit",
        "--module",
        "node16",
        "--target",
        "es2022",
        "typed.ts",
        "typed.cts",
    ]);
    output(&mut tsc).await;

    // a repository with only this directory, because the checkout may have uncommitted changes, or no history
    let script = r#"mkdir -p clone/console && cp -r "$0/console/sdk" clone/console && cd clone && git init -q &&
        git add . && git -c user.name=test -c user.email=test@example.invalid commit -qm all"#;
    output(project.command("sh").args(["-c", script]).arg(workspace())).await;
    let clone = project.path("clone");
    let url = format!(
        "git+file://{}#subdirectory=console/sdk/python",
        clone.display()
    );
    project.pip_install(&url, "from-git").await;
    let mut python = project.command(tool("bin/python"));
    python.env("PYTHONPATH", project.path("from-git"));
    output(python.args(["-c", "from ringmaster_client import Client"])).await;
}
