//! The load of the cluster, from the reports of all members.

use std::time::Duration;

use ringmaster_shared::api::top::TopResponse;

use super::members::{self, Question};
use crate::{
    SharedNode,
    stage::Running,
    usage::top::{Selection, merged},
};

const ANSWER_TIME: Duration = Duration::from_secs(1);

pub async fn of_cluster(node: &SharedNode, running: &Running, mut asked: Selection) -> TopResponse {
    let (limits, rows) = (asked.scope.limits(&node.recorder), asked.rows);
    // a row near the end of the sum may be further down on each member
    asked.rows *= 2;
    let question = match asked.at {
        Some(_) => Question::PastTop(asked),
        None => Question::Top(asked),
    };
    let answers = members::ask_all(node, running, &question, ANSWER_TIME).await;
    let mut report = merged(answers.reports.into_values(), rows);
    report.missing.extend(answers.missing);
    TopResponse { limits, ..report }
}
