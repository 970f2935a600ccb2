//! The only code that reads the text of messages.
//!
//! Nodes and bundles of earlier releases have some facts only as sentences, which this file converts into the types
//! that later ones send. Fields always come first. Nodes keep their events across upgrades, so the release of a node
//! does not show which form an event has.

#[cfg(test)]
mod tests;

use ringmaster_shared::{
    api::{
        health::{ConfigFileStatus, NodeStatus, Problem, ProblemCode, WaitingCause},
        keys::KeyOperation,
        procedure::ProcedureKind,
    },
    event::{
        AdminCommand, Details, Event, EventCode, ForeignSender, LastStep, LostQuorum,
        ReceivedOrder, RingUpdate,
    },
    id::NodeId,
    member::{HAS_LEFT, IS_NO_MEMBER, Lifecycle, STOPPING_REASON},
    topology::ChangeKind,
};

use crate::cluster::FailureCause;

/// `None` for a code without typed details, and for a message that is not recognised.
pub fn details(event: &Event) -> Option<Details> {
    Details::of(event).or_else(|| details_in_text(event))
}

/// [`details`], without the fields.
pub fn details_in_text(event: &Event) -> Option<Details> {
    let message = event.message.as_str();
    Some(match event.code {
        EventCode::NodeStarted => {
            let (_, rest) = message.split_once("(version ")?;
            let version = rest.split([',', ')']).next()?.to_owned();
            Details::NodeStarted { version }
        }
        EventCode::LifecycleChanged => {
            let word = message.split([' ', ',', ':']).nth(2)?;
            let lifecycle = serde_json::from_value(word.into()).ok()?;
            Details::LifecycleChanged { lifecycle }
        }
        EventCode::OrderReceived => Details::OrderReceived(order(message)?),
        EventCode::RingChangeStarted => Details::RingChangeStarted(started_change(message)?),
        EventCode::RingChanged => Details::RingChanged(completed_change(message)?),
        EventCode::RingChangeAborted => Details::RingChangeAborted(aborted_change(message)?),
        EventCode::QuorumLost => Details::QuorumLost(lost_quorum(message)?),
        EventCode::HintsReplayed => Details::HintsReplayed {
            hints: numbers(message).next()?,
        },
        EventCode::TombstonesBlocked => Details::TombstonesBlocked {
            tombstones: numbers(message).next()?,
        },
        EventCode::KeyringChanged => {
            let (key, rest) = message.strip_prefix("gossip key ")?.split_once(" was ")?;
            let operation = match rest.split(',').next()? {
                "installed" => KeyOperation::Install,
                "removed" => KeyOperation::Remove,
                _ => KeyOperation::Use,
            };
            let key = key.to_owned();
            Details::KeyringChanged { operation, key }
        }
        EventCode::CertificateLoaded => Details::CertificateLoaded {
            expires: message.rsplit_once("valid until ")?.1.parse().ok()?,
        },
        EventCode::ForeignMessages => Details::ForeignMessages {
            sender: foreign_sender(event.details["source"].as_str()?),
        },
        _ => return None,
    })
}

/// `None` while the node waits for nothing. Nodes of 0.7.0 and earlier send `other` for most causes.
pub fn waiting_cause(node: &NodeStatus) -> Option<WaitingCause> {
    let in_text = |text: &str| match text {
        _ if text.starts_with(STOPPING_REASON) => WaitingCause::Stopping,
        _ if text.starts_with("its clock") => WaitingCause::WrongClock,
        _ if text.starts_with("a seed to answer") => WaitingCause::Seed,
        _ if text.starts_with("pushing: ") => WaitingCause::Merging,
        _ if text.starts_with("a seed to say which cluster") => WaitingCause::Merging,
        _ if HAS_LEFT.iter().any(|words| text.contains(words)) => WaitingCause::Left,
        IS_NO_MEMBER => WaitingCause::NoMember,
        _ => WaitingCause::Other,
    };
    let given = node.waiting_cause;
    let given = given.filter(|cause| *cause != WaitingCause::Other);
    given.or_else(|| node.waiting_for.as_deref().map(in_text))
}

/// With `absent`, which nodes of 0.7.0 report only in the text of the error.
pub fn config_file(node: &NodeStatus) -> Option<ConfigFileStatus> {
    let mut file = *node.config_file.clone()?;
    let in_text =
        |error: &String| error.starts_with("config file ") && error.ends_with(": no such file");
    file.absent |= file.error.iter().any(in_text);
    Some(file)
}

/// Whether a `REFILL_BLOCKED` says that its node has a fallback. The status of 0.8.0 has no field for that.
pub fn names_fallback(problem: &Problem) -> bool {
    problem
        .message
        .contains("also uses the store that it has set aside")
}

/// Whether a `CLOCK_SKEW` is only about a generation that quick restarts have raised, as 0.6.0 and earlier report it.
pub fn follows_quick_restarts(event: &Event) -> bool {
    let ahead = event.message.split_once(" with a generation ");
    let seconds =
        ahead.and_then(|(_, rest)| rest.split_once(" s ahead of this one")?.0.parse().ok());
    seconds.is_some_and(|seconds: u64| seconds <= 60)
}

/// Whether its settings have changed, as a node of 0.6.0 reports it.
pub fn restarts_for_settings(node: &NodeStatus) -> bool {
    let own = node.clean_restart.as_ref();
    own.and_then(|own| own.replaces_process.as_deref()) == Some("the settings have changed")
}

/// Whether a node refuses to restart only because the others do not trust its new certificate.
pub fn refuses_for_new_ca(refusal: &str) -> bool {
    refusal.contains("tls.crt is from a new issuing CA")
}

/// The end of a node's refusal to move during a procedure or a merge.
pub const RESTART_ALONE: &str = ", with `ringmaster restart NODE`";

/// Fills in [`RESTART_ALONE`] in `ENDPOINT: NODE keeps running: …`. The node may be in another cluster than the console.
pub fn with_restart_command(error: String) -> String {
    let head = error.split_once(" keeps running");
    let Some((endpoint, node)) = head.and_then(|(head, _)| head.split_once(": ")) else {
        return error;
    };
    let command = format!(", with `ringmaster restart {node} --endpoint {endpoint}`");
    error.replace(RESTART_ALONE, &command)
}

/// `node-2 and node-3`, if a node's `waiting_for` says that it lacks them for a quorum.
pub fn awaited_for_quorum(waiting_for: &str) -> Option<&str> {
    Some(waiting_for.split_once("; no quorum for ")?.0)
}

/// `for a rolling restart`, if a node's `waiting_for` says that it is about to stop.
pub fn purpose_of_stop(waiting_for: &str) -> Option<&str> {
    Some(match waiting_for.strip_prefix(STOPPING_REASON)? {
        "" => "before it stops",
        ", to restart (rolling restart)" => "for a rolling restart",
        purpose => purpose.trim_start_matches([',', ' ']),
    })
}

/// The code of the reason why a joining node is not admitted.
pub fn join_refusal(node: &NodeStatus) -> Option<&str> {
    let in_text = || {
        let waiting_for = node.waiting_for.as_deref()?;
        let (code, _) = waiting_for.rsplit_once('[')?.1.split_once(']')?;
        let is_code = code.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
        (is_code && node.lifecycle == Lifecycle::Joining).then_some(code)
    };
    node.join_refusal.as_deref().or_else(in_text)
}

/// The member for which a problem reports pending hints.
pub fn hint_target(problem: &Problem) -> Option<NodeId> {
    if problem.known_code() != Some(ProblemCode::HintsOwed) {
        return None;
    }
    let in_text = || {
        let (_, rest) = problem.message.split_once(" for ")?;
        NodeId::new(rest.split(' ').next()?).ok()
    };
    problem.subject.clone().or_else(in_text)
}

/// For a failed request of which only the message is stored.
pub fn failure_cause(message: &str) -> FailureCause {
    let starts = |starts: &[&str]| starts.iter().any(|start| message.starts_with(start));
    if message == "no answer in time" {
        FailureCause::Timeout
    } else if starts(&[
        "the token is unknown",
        "this node requires a valid token",
        "answered HTTP 401",
    ]) {
        FailureCause::Token
    } else if starts(&["its certificate", "no CA of this system"]) {
        FailureCause::Certificate
    } else if starts(&["TLS is required here"]) {
        FailureCause::NoTls
    } else {
        FailureCause::Other
    }
}

/// For display next to a node: its error without a leading `host:port`.
pub fn without_address(error: &str) -> &str {
    match error.split_once(": ") {
        Some((address, rest)) if address.contains(':') && !address.contains(' ') => rest,
        _ => error,
    }
}

/// `requested by ada at 10.0.0.7: drain (new disk)`
fn order(message: &str) -> Option<ReceivedOrder> {
    let text = message.strip_prefix("requested by ");
    let text = text.or(message.strip_prefix("ordered by "))?;
    let (client, summary) = text.split_once(": ")?;
    let name = client.rsplit_once(" at ").map_or(client, |(name, _)| name);
    let has_token = !matches!(name, "an operator" | "a client without token");
    let (command, user) = restart_lease(summary).unzip();
    Some(ReceivedOrder {
        command: command.unwrap_or_else(|| admin_command(summary)),
        summary: summary.to_owned(),
        operator: has_token.then_some(name).or(user).map(str::to_owned),
    })
}

/// The command and the user of `end of the clean restart by ada@ops, after: verify`.
fn restart_lease(summary: &str) -> Option<(AdminCommand, &str)> {
    ProcedureKind::ALL.into_iter().find_map(|kind| {
        if let Some(user) = summary.strip_prefix(&format!("take part in a {kind} by ")) {
            return Some((AdminCommand::BeginRestart { kind }, user));
        }
        let rest = summary.strip_prefix(&format!("end of the {kind} by "))?;
        let (user, title) = rest.rsplit_once(", after: ").unzip();
        let last_step = title.map(|title| LastStep {
            title: title.to_owned(),
            verified: title == "verify",
        });
        let command = AdminCommand::EndRestart { kind, last_step };
        Some((command, user.unwrap_or(rest)))
    })
}

fn admin_command(summary: &str) -> AdminCommand {
    let beginnings = [
        ("drain (", AdminCommand::Drain),
        ("resume (", AdminCommand::Resume),
        ("restart (", AdminCommand::Restart),
        ("hold new requests", AdminCommand::Quiesce),
        ("standby for ", AdminCommand::Standby),
        ("start through ", AdminCommand::Start),
        ("start without ", AdminCommand::Start),
        ("clear gossip", AdminCommand::ClearGossip),
        ("to merge into ", AdminCommand::Merge),
        ("refill, ", AdminCommand::Refill),
        ("use this ring ", AdminCommand::Refill),
        ("exchange members ", AdminCommand::ExchangeMembers),
        ("the change under way", AdminCommand::ChangeRing),
    ];
    let mut beginnings = beginnings.into_iter();
    match beginnings.find(|(start, _)| summary.starts_with(start)) {
        Some((_, command)) => command,
        None if summary == "repair" => AdminCommand::Repair,
        None if summary.contains(" change replicas, ") => AdminCommand::ChangeRing,
        None if summary.contains(" gossip key ") => AdminCommand::ChangeKeys,
        None => AdminCommand::Unknown,
    }
}

/// `epoch 7: SUMMARY, 192 partitions moved; advice`, where only the summary is required.
fn ring_update(message: &str) -> Option<RingUpdate> {
    let (epoch, text) = message.strip_prefix("epoch ")?.split_once(": ")?;
    let text = text.split("; ").next()?;
    let counted = text.rsplit_once(", ").and_then(|(summary, moved)| {
        let (count, _) = moved.split_once(" partition")?;
        Some((summary, count.parse::<usize>().ok()?))
    });
    let (summary, partitions) = counted.unzip();
    Some(RingUpdate {
        epoch: epoch.parse().ok()?,
        summary: summary.unwrap_or(text).to_owned(),
        partitions,
        ..RingUpdate::default()
    })
}

fn with_members(update: &RingUpdate, kind: ChangeKind, joining: &str, leaving: &str) -> RingUpdate {
    RingUpdate {
        kind: Some(kind),
        joining: names(joining),
        leaving: names(leaving),
        ..update.clone()
    }
}

fn started_change(message: &str) -> Option<RingUpdate> {
    let update = ring_update(message)?;
    let split = |verbs: &[&str]| split_at(&update.summary, verbs);
    let of = |kind, joining, leaving| Some(with_members(&update, kind, joining, leaving));
    let replaces = [" replaces ", " replace ", " takes the place of "];
    if let Some((new, old)) = split(&replaces) {
        of(ChangeKind::Replace, new, old)
    } else if let Some((old, _)) = split(&[" is leaving", " are leaving"]) {
        of(ChangeKind::Leave, "", old)
    } else if let Some((old, _)) = split(&[" is being removed", " are being removed"]) {
        of(ChangeKind::Remove, "", old)
    } else if let Some((new, _)) = split(&[" join"]) {
        of(ChangeKind::Join, new, "")
    } else {
        of(ChangeKind::Rebalance, "", "")
    }
}

fn completed_change(message: &str) -> Option<RingUpdate> {
    let update = ring_update(message)?;
    if update.partitions.is_none() {
        return Some(updated_members(update));
    }
    let split = |verbs: &[&str]| split_at(&update.summary, verbs);
    let of = |kind, joining, leaving| Some(with_members(&update, kind, joining, leaving));
    if let Some((new, old)) = split(&[" replaced ", " took the place of "]) {
        of(ChangeKind::Replace, new, old)
    } else if let Some((old, _)) = split(&[" was removed", " were removed"]) {
        of(ChangeKind::Remove, "", old)
    } else if let Some((new, rest)) = split(&[" joined"]) {
        of(ChangeKind::Join, new, rest.trim_end_matches(" left"))
    } else if let Some((old, _)) = split(&[" left"]) {
        of(ChangeKind::Leave, "", old)
    } else {
        of(ChangeKind::Rebalance, "", "")
    }
}

/// `node-2 has a new address, node-1 is in a new zone`
fn updated_members(mut update: RingUpdate) -> RingUpdate {
    let mut rest = update.summary.as_str();
    for verbs in [
        [" has a new address", " have new addresses"],
        [" is in a new zone", " are in new zones"],
    ] {
        if let Some((nodes, after)) = split_at(rest, &verbs) {
            update.updated.extend(names(nodes));
            rest = after;
        }
    }
    update.updated.dedup();
    update
}

fn aborted_change(message: &str) -> Option<RingUpdate> {
    let mut update = ring_update(message)?;
    update.summary = update.summary.split(", by an ").next()?.to_owned();
    let (change, _) = split_at(&update.summary, &[" was aborted", " was called off"])?;
    let of = |kind, joining, leaving| Some(with_members(&update, kind, joining, leaving));
    match change.split_once(" of ") {
        Some(("the join", new)) => of(ChangeKind::Join, new, ""),
        Some(("the leave", old)) => of(ChangeKind::Leave, "", old),
        Some(("the removal", old)) => of(ChangeKind::Remove, "", old),
        Some((_, both)) => {
            let (old, new) = both.split_once(" by ")?;
            of(ChangeKind::Replace, new, old)
        }
        None => of(ChangeKind::Rebalance, "", ""),
    }
}

/// `no quorum for 4 of 256 partitions, waiting for a, b, c, d and 2 others`
fn lost_quorum(message: &str) -> Option<LostQuorum> {
    let (counts, missing) = message
        .split_once(", waiting for ")
        .unwrap_or((message, ""));
    let mut counts = numbers(counts).filter_map(|count| u16::try_from(count).ok());
    let others = missing.strip_suffix(" others");
    let others = others.and_then(|rest| rest.rsplit(' ').next()?.parse().ok());
    Some(LostQuorum {
        unavailable: counts.next()?,
        partitions: counts.next()?,
        waiting_for: names(missing),
        others: others.unwrap_or(0),
    })
}

/// `node-9 at 10.0.0.9:8081`, or one of the two.
fn foreign_sender(source: &str) -> ForeignSender {
    let (id, address) = source.split_once(" at ").unwrap_or((source, source));
    ForeignSender {
        node_id: NodeId::new(id).ok(),
        address: address.contains(':').then(|| address.to_owned()),
    }
}

/// What is before and after the last occurrence of one of these phrases.
fn split_at<'t>(text: &'t str, phrases: &[&str]) -> Option<(&'t str, &'t str)> {
    phrases.iter().find_map(|phrase| text.rsplit_once(phrase))
}

/// The valid node IDs in `a, b and c`.
fn names(list: &str) -> Vec<NodeId> {
    let names = list.split(", ").flat_map(|part| part.split(" and "));
    names.filter_map(|name| NodeId::new(name).ok()).collect()
}

/// The words that are numbers, with or without commas.
fn numbers(text: &str) -> impl Iterator<Item = u64> {
    let words = text.split(' ');
    words.filter_map(|word| word.replace(',', "").parse().ok())
}

/// Whether this output of `ringd --check` comes from a release without that flag.
pub fn lacks_check_flag(stderr: &str) -> bool {
    stderr.contains("unknown flag --check")
}
