//! Finds the processes below a process, and sends them signals.

use std::{
    fs,
    process::{Command, Stdio},
};

use rustix::{
    io::Errno,
    process::{
        Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, waitid, waitpid,
    },
};

use crate::process_ids;

/// Has no effect on a process that has just ended, or that belongs to another user.
pub fn send(process: Pid, number: i32) {
    if let Some(signal) = Signal::from_named_raw(number) {
        let _ = kill_process(process, signal);
    } else {
        // rustix can name a real-time signal only in `unsafe` code
        let kill = format!("kill -{number} {process}");
        let mut shell = Command::new("/bin/sh");
        let _ = shell.args(["-c", &kill]).stderr(Stdio::null()).status();
    }
}

pub fn is_in_this_group(process: Pid) -> bool {
    let group = |process| process_ids::of(process).map(|ids| ids.group);
    group(process) == group(getpid())
}

/// Each process with its parent. Not every kernel has `/proc/PID/task/TID/children`.
fn parents() -> Vec<(Pid, Pid)> {
    let id = |name: &str| Pid::from_raw(name.parse().ok()?);
    let this = fs::read_link("/proc/self").ok();
    if this.and_then(|this| id(this.to_str()?)) != Some(getpid()) {
        // the numbers of another PID namespace would name the wrong processes
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| id(entry.file_name().to_str()?));
    all.filter_map(|process| Some((process, Pid::from_raw(process_ids::of(process)?.parent)?)))
        .collect()
}

pub fn children(parent: Pid) -> Vec<Pid> {
    let below = parents().into_iter().filter(|&(_, of)| of == parent);
    below.map(|(process, _)| process).collect()
}

/// The children of this process. Without any, it need not read all of `/proc`.
pub fn own_children() -> Vec<Pid> {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    match waitid(WaitId::All, peek) {
        Err(Errno::CHILD) => Vec::new(),
        _ => children(getpid()),
    }
}

/// The `roots` and their descendants, each once. Parents come before their children.
pub fn trees(roots: impl IntoIterator<Item = Pid>) -> Vec<Pid> {
    let mut found: Vec<Pid> = roots.into_iter().collect();
    let mut others = parents();
    others.retain(|(process, _)| !found.contains(process));
    let mut next = 0;
    while let Some(&parent) = found.get(next) {
        let below = others.extract_if(.., |(_, of)| *of == parent);
        found.extend(below.map(|(process, _)| process));
        next += 1;
    }
    found
}

/// The descendants of this process. They include its child `known`, even if `/proc` does not show it.
pub fn descendants(known: Option<Pid>) -> Vec<Pid> {
    trees([getpid()].into_iter().chain(known)).split_off(1)
}

/// Returns when this process has no children but the `spared` ones. It must be a subreaper.
pub fn kill_children(spared: &[Pid]) {
    loop {
        let mut doomed = children(getpid());
        doomed.retain(|child| !spared.contains(child));
        if doomed.is_empty() {
            return;
        }
        // the whole tree at once, because a child of another user cannot be killed and may end late
        for process in trees(doomed.clone()) {
            send(process, Signal::KILL.as_raw());
        }
        for child in doomed {
            let _ = waitpid(Some(child), WaitOptions::empty());
        }
    }
}
