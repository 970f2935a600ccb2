//! Root and the data directory of another user: the node keeps root's permissions, and its files belong to that user.
//!
//! Files of root would keep the service from starting. Dropping root's permissions instead would break a container
//! whose secrets, binary or port only root may use. Only a node that the service has created runs as its user.
//!
//! Linux keeps the user of each thread, and new threads inherit it. The main thread stays root, so a restart runs
//! the next binary as root.

use std::{
    io,
    os::unix::process::{CommandExt, parent_id},
    panic::resume_unwind,
    path::Path,
    process::Command,
    thread,
};

use ringd_base::{
    failure::Failure,
    identity::{Owner, last_process},
    permissions,
};
use ringd_node::data_dir::STORE_DIR;
use rustix::{
    process::{Gid, Uid, getegid, geteuid, getuid},
    thread::{
        capabilities, set_capabilities, set_thread_gid, set_thread_groups, set_thread_res_uid,
        set_thread_uid,
    },
};

/// As much as the main thread has.
const STACK_BYTES: usize = 8 << 20;

/// Runs `work` so that the files which it creates belong to the owner of the node in `dir`.
pub fn for_owner<T: Send>(
    dir: &Path,
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    let Some(owner) = other(Owner::of_node(dir)) else {
        return work();
    };
    // with root's permissions, a link that the service has made could reach any file
    if runs_as_service(dir) {
        permissions::note_root_given_up();
        return as_user(owner, work);
    }
    on_thread(|| {
        if let Err(why) = create_files_as(owner) {
            let (uid, gid, shown) = (owner.uid, owner.gid, dir.display());
            let text = format!(
                "the data directory {shown} belongs to {}, and root cannot create files as that user: {why}",
                permissions::user(uid)
            );
            if dir.join(STORE_DIR).exists() {
                return Err(Failure::Usage(format!(
                    "{text}; run ringd as that user (in a container: --user {uid}:{gid}), or run chown -R 0 {shown}"
                )));
            }
            tracing::warn!("{text}; only root can run this node");
        }
        work()
    })
}

/// A child of [`for_owner`] runs as plain root, like this process at its start.
pub fn restore_in(child: &mut Command) {
    if getuid().is_root() && !geteuid().is_root() {
        child.uid(0);
    }
}

/// Another user than root that may start the node in `dir`, if this process is root.
pub fn service_user(dir: &Path) -> Option<Owner> {
    other(Owner::of_node(dir)).or_else(|| other(Owner::of_directory(dir)))
}

/// Whether the node in `dir` is that of a service. A store that root has created has root's group.
pub fn runs_as_service(dir: &Path) -> bool {
    let is_service = |owner: Owner| !owner.is_root() && owner.gid != getegid().as_raw();
    // a node that checks its next start continues as the user that it is
    Owner::of_directory(&dir.join(STORE_DIR)).is_some_and(is_service)
        && last_process(dir) != Some(parent_id())
}

/// Runs `work` with only the permissions of this user.
pub fn as_user<T: Send>(
    owner: Owner,
    work: impl FnOnce() -> Result<T, Failure> + Send,
) -> Result<T, Failure> {
    on_thread(|| {
        switch_to(owner).map_err(|why| {
            let owner = permissions::user(owner.uid);
            Failure::Failed(format!(
                "cannot switch to {owner}, the owner of the data directory: {why}; run ringd as that user"
            ))
        })?;
        work()
    })
}

/// `owner`, if this process is root and that user is not.
fn other(owner: Option<Owner>) -> Option<Owner> {
    owner.filter(|owner| geteuid().is_root() && !owner.is_root())
}

fn on_thread<T: Send>(work: impl FnOnce() -> Result<T, Failure> + Send) -> Result<T, Failure> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("ringd".to_owned());
        let thread = thread.stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let thread = thread.map_err(|e| Failure::Failed(format!("cannot create threads: {e}")))?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn create_files_as(owner: Owner) -> io::Result<()> {
    let of_root = capabilities(None)?;
    // this suspends the capabilities; they can be restored because the real user stays root
    set_thread_res_uid(None, Uid::from_raw(owner.uid), None)?;
    Ok(set_capabilities(None, of_root)?)
}

/// With the groups that a login of this user has, or else the group of its files.
fn switch_to(owner: Owner) -> io::Result<()> {
    let user = uzers::get_user_by_uid(owner.uid);
    let gid = user
        .as_ref()
        .map_or(owner.gid, uzers::User::primary_group_id);
    let groups = user.and_then(|user| user.groups()).unwrap_or_default();
    let groups: Vec<Gid> = groups.iter().map(|g| Gid::from_raw(g.gid())).collect();
    set_thread_groups(&groups)?;
    set_thread_gid(Gid::from_raw(gid))?;
    Ok(set_thread_uid(Uid::from_raw(owner.uid))?)
}
