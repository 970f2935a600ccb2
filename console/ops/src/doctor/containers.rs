//! The steps for a node in a container or a pod. Its own command line and process ID mean nothing outside.

use ringmaster_shared::{
    api::health::{Container, Engine},
    id::NodeId,
    member::MemberStatus,
};

use super::{case::Case, fix::Fix};
use crate::{
    cluster::{members::is_unseen, target::set_and_ordinal},
    format::shell_word,
};

#[derive(Clone, Copy)]
pub enum Task {
    /// Kubernetes starts a pod automatically, so this shows what prevents that.
    Start,
    Restart,
    ReadLog,
    ShowLoad,
    OpenConsole,
}

impl Case<'_> {
    pub fn container_of(&self, id: &NodeId) -> Option<Container> {
        self.process_of(id)?.container
    }

    /// `None` for a node outside a container.
    pub fn container_command(&self, id: &NodeId, task: Task) -> Option<Fix> {
        let verbs = match task {
            Task::Start => ("start", "describe pod"),
            Task::Restart => ("restart", "delete pod"),
            Task::ReadLog => ("logs --tail 100", "logs --previous --tail 100"),
            Task::ShowLoad => ("stats --no-stream", "top pod"),
            Task::OpenConsole => ("exec -it", "exec -it"),
        };
        let container = self.container_of(id)?;
        if let (Task::Start, Some(scale)) = (task, self.scale_up(id)) {
            return Some(scale);
        }
        let verb = if is_pod(&container) { verbs.1 } else { verbs.0 };
        Some(match (task, command(id, &container, verb)) {
            (Task::OpenConsole, Fix::Shell(exec)) if is_pod(&container) => {
                Fix::Shell(exec + " -- ringmaster")
            }
            (Task::OpenConsole, Fix::Shell(exec)) => Fix::Shell(exec + " ringmaster"),
            (_, whole) => whole,
        })
    }

    /// The command that brings back a pod which a scale-down may have removed: it and all later ones have shut down.
    fn scale_up(&self, id: &NodeId) -> Option<Fix> {
        let container = self.container_of(id).filter(is_pod)?;
        let (set, ordinal) = set_and_ordinal(id.as_str())?;
        let mut replicas = ordinal;
        for member in self.members().filter(|m| self.is_in_ring(&m.node_id)) {
            let Some((_, later)) = set_and_ordinal(member.node_id.as_str())
                .filter(|(of, n)| *of == set && *n >= ordinal)
            else {
                continue;
            };
            if member.status != MemberStatus::Stopped && !is_unseen(member) {
                return None;
            }
            replicas = replicas.max(later.saturating_add(1));
        }
        let (namespace, set) = (namespace_flag(&container), shell_word(set));
        Some(Fix::Shell(format!(
            "kubectl{namespace} scale statefulset {set} --replicas={replicas}"
        )))
    }

    /// The sentence before the command of [`Task::Start`].
    pub fn how_to_start_container(&self, id: &NodeId) -> Option<&'static str> {
        Some(if self.scale_up(id).is_some() {
            "If its StatefulSet was scaled down, scale it up again; the pods return with their data:"
        } else if is_pod(&self.container_of(id)?) {
            "Kubernetes restarts its pod automatically; find out what prevents that:"
        } else {
            "Start its container; it catches up automatically:"
        })
    }

    /// The steps after the command of [`Task::Start`].
    pub fn if_container_fails(&self, id: &NodeId) -> Option<Vec<Fix>> {
        let container = self.container_of(id)?;
        let mut steps = Vec::new();
        let mut add = |advice: &str, command: Option<Fix>| {
            steps.push(Fix::StillThere(advice.to_owned()));
            steps.extend(command);
        };
        let run = |verb| Some(command(id, &container, verb));
        let hangs = self.hung_process(id).is_some();
        if self.scale_up(id).is_some() {
            let advice = "If its pod exists, find out what prevents its start:";
            add(advice, run("describe pod"));
        } else if is_pod(&container) && hangs {
            let advice = "If it runs and hangs, replace the pod; its volume stays:";
            add(advice, run("delete pod"));
        }
        let read_log = self.container_command(id, Task::ReadLog);
        add("If it keeps exiting, find the reason:", read_log);
        if !is_pod(&container) {
            if hangs {
                add("If it is paused:", run("unpause"));
            }
            let advice = "If the container was removed, create it again on its volume, as `docker compose up --detach --no-recreate` does.";
            add(advice, None);
        }
        Some(steps)
    }

    /// How to replace the node by an empty one of the same name. Not a step to run, because it deletes data.
    pub fn new_container(&self, id: &NodeId) -> Option<Fix> {
        let how = if is_pod(&self.container_of(id)?) {
            format!("Delete the volume claim and the pod of {id}")
        } else {
            format!("Create the container of {id} again, with a seed and an empty volume")
        };
        Some(Fix::Advice(format!(
            "{how}. The node keeps its name, and bootstraps from the other replicas."
        )))
    }
}

fn is_pod(container: &Container) -> bool {
    container.engine == Engine::Kubernetes
}

fn command(id: &NodeId, container: &Container, verb: &str) -> Fix {
    let (tool, kind) = match container.engine {
        Engine::Kubernetes => ("kubectl", "pod"),
        Engine::Podman => ("podman", "container"),
        Engine::Docker | Engine::Unknown => ("docker", "container"),
    };
    let name = container.name.as_deref().map(shell_word);
    let name = name.unwrap_or_else(|| format!("<the {kind} of {id}>"));
    Fix::Shell(format!("{tool}{} {verb} {name}", namespace_flag(container)))
}

fn namespace_flag(container: &Container) -> String {
    let namespace = container.namespace.as_deref().map(shell_word);
    namespace.map_or_else(String::new, |name| format!(" -n {name}"))
}
