//! The container or pod of a process that runs in the image, as far as that shows from inside.

use std::{env, path::Path};

use ringmaster_shared::api::health::{Container, Engine};

/// Docker and Podman use so many digits of the container's ID as its default host name.
const SHORT_ID_DIGITS: usize = 12;

pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

pub fn of_this_process() -> Container {
    let host = host_name();
    if env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        return Container {
            engine: Engine::Kubernetes,
            name: env::var("POD_NAME").ok().or(Some(host)),
            namespace: env::var("POD_NAMESPACE").ok(),
        };
    }
    let is_id = host.len() == SHORT_ID_DIGITS && host.bytes().all(|b| b.is_ascii_hexdigit());
    let is_podman = Path::new("/run/.containerenv").exists();
    Container {
        engine: if is_podman {
            Engine::Podman
        } else {
            Engine::Docker
        },
        name: is_id.then_some(host),
        namespace: None,
    }
}
