//! What root may do with the data directory of another user: check it as that user, and never write to it.
//!
//! Files of root would keep the service from starting. A directory in which root has run a node is its own,
//! whichever user the volume belongs to.

use std::{io, os::unix::process::parent_id, path::Path};

use ringd_base::{
    failure::Failure,
    identity::{Owner, last_process},
    permissions,
};
use rustix::{
    process::{Gid, Uid, geteuid},
    thread::{set_thread_gid, set_thread_groups, set_thread_uid},
};

/// Fails if this process is root, and the node in `dir` is another user's.
pub fn refuse_root(dir: &Path) -> Result<(), Failure> {
    let owner = Owner::of_node(dir).filter(|owner| !owner.is_root());
    let Some(Owner { uid, gid }) = owner.filter(|_| geteuid().is_root()) else {
        return Ok(());
    };
    let as_owner = match uzers::get_user_by_uid(uid) {
        Some(user) => format!("runuser -u {} --", user.name().display()),
        None => format!("setpriv --reuid={uid} --regid={gid} --clear-groups"),
    };
    let (dir, owner) = (dir.display(), permissions::user(uid));
    Err(Failure::Usage(format!(
        "the data directory {dir} belongs to {owner}, which could not use files of root; start the service \
         (systemctl start ringd), or run as that user: {as_owner} ringd ...; to run this node as root from now on: \
         chown -R 0 {dir}"
    )))
}

/// For `--check` as root: makes the calling thread the user that the node in `dir` runs as, if that is another one.
pub fn become_owner(dir: &Path) -> Result<Option<Owner>, Failure> {
    // a node that checks its next start goes on as the user that it is
    if !geteuid().is_root() || last_process(dir) == Some(parent_id()) {
        return refuse_root(dir).map(|()| None);
    }
    let owners = [Owner::of_node(dir), Owner::of_directory(dir)];
    let Some(owner) = owners.into_iter().flatten().find(|owner| !owner.is_root()) else {
        return Ok(None);
    };
    switch_to(owner).map_err(|why| {
        let (dir, owner) = (dir.display(), permissions::user(owner.uid));
        Failure::Failed(format!(
            "cannot check as {owner}, the owner of {dir}: {why}; run the check as that user"
        ))
    })?;
    Ok(Some(owner))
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
