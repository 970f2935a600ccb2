//! The steps for a node in a container or a pod. Its own command line and process ID mean nothing outside.

use ringmaster_shared::{
    api::health::{Container, Engine},
    id::NodeId,
};

use super::{case::Case, fix::Fix};
use crate::format::shell_word;

#[derive(Clone, Copy)]
pub enum Task {
    /// Kubernetes starts a pod automatically, so this shows what prevents that.
    Start,
    Restart,
    ReadLog,
    ShowLoad,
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
        };
        let container = self.container_of(id)?;
        let verb = if is_pod(&container) { verbs.1 } else { verbs.0 };
        Some(command(id, &container, verb))
    }

    /// The sentence before the command of [`Task::Start`].
    pub fn how_to_start_container(&self, id: &NodeId) -> Option<&'static str> {
        Some(if is_pod(&self.container_of(id)?) {
            "Kubernetes restarts its pod automatically; find out what prevents that:"
        } else {
            "Start its container; it catches up automatically:"
        })
    }

    /// The steps after the command of [`Task::Start`].
    pub fn if_container_fails(&self, id: &NodeId) -> Option<Vec<Fix>> {
        let container = self.container_of(id)?;
        let advice = |text: &str| Fix::StillThere(text.to_owned());
        let mut steps = vec![advice("If it keeps exiting, find the reason:")];
        steps.extend(self.container_command(id, Task::ReadLog));
        if is_pod(&container) {
            return Some(steps);
        }
        if self.hung_process(id).is_some() {
            let unpause = command(id, &container, "unpause");
            steps.extend([advice("If it is paused:"), unpause]);
        }
        steps.push(advice(
            "If the container was removed, create it again on its volume, as `docker compose up --detach --no-recreate` does.",
        ));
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
    let namespace = container.namespace.as_deref().map(shell_word);
    let namespace = namespace.map_or_else(String::new, |name| format!(" -n {name}"));
    Fix::Shell(format!("{tool}{namespace} {verb} {name}"))
}
