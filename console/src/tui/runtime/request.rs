//! Runs requests as tasks, which send their answers as messages.
//!
//! A read that only fills the screen aborts the previous one of its kind. All tasks end with the console.

use std::{
    collections::HashMap,
    mem::{self, Discriminant},
    time::Duration,
};

use ringmaster_client::{Client, admin::Scope};
use ringmaster_data::{change_sets, history, siblings, watch::batches};
use ringmaster_ops::{
    cluster::{Report, link::ClusterIds, side::SideUsage},
    operations::change,
};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{data, folder, task::Task};
use crate::tui::message::{ChangeOutcome, ChangeRequest, Msg, Op, Request, WatchRequest, top};

/// Longer than the interval at which a held key repeats.
const DEBOUNCE: Duration = Duration::from_millis(60);
/// Longer, because a node keeps reading for a watch for 30 seconds after its end.
const WATCH_DEBOUNCE: Duration = Duration::from_millis(300);
/// Keys with siblings that one search finds.
const SIBLINGS_MAX: usize = 1000;
/// The largest subfolders of one folder get a size.
const SIZES_MAX: usize = 1_000;

pub struct Requests {
    pub client: Client,
    pub sender: mpsc::Sender<Msg>,
    pub tasks: JoinSet<()>,
    latest: HashMap<Slot, AbortOnDrop>,
    /// By their ID.
    watches: HashMap<u64, AbortOnDrop>,
    folder_stop: watch::Sender<()>,
}

/// A kind of request of which only the latest runs.
#[derive(PartialEq, Eq, Hash)]
enum Slot {
    Follow,
    Keys,
    Sizes,
    History,
    Plan,
    Top(Discriminant<top::Request>),
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Requests {
    pub fn new(client: Client, sender: mpsc::Sender<Msg>) -> Self {
        Self {
            client,
            sender,
            tasks: JoinSet::new(),
            latest: HashMap::new(),
            watches: HashMap::new(),
            folder_stop: watch::Sender::new(()),
        }
    }

    pub fn start(&mut self, Request { id, endpoint, op }: Request, ids: &ClusterIds) {
        let slot = match &op {
            Op::Follow(_) => Some(Slot::Follow),
            Op::Keys(_) => Some(Slot::Keys),
            Op::Sizes(_) => Some(Slot::Sizes),
            Op::History(_) => Some(Slot::History),
            Op::Plan(_) => Some(Slot::Plan),
            Op::Top(report) => Some(Slot::Top(mem::discriminant(report))),
            _ => None,
        };
        if let Op::Folder(_) = op {
            self.stop_folder();
        }
        let task = self.task(id, endpoint, ids);
        let folder_stop = self.folder_stop.subscribe();
        let running = self.tasks.spawn(run(task, op, folder_stop));
        if let Some(slot) = slot {
            self.latest.insert(slot, AbortOnDrop(running));
        }
    }

    /// Stops the count or the delete, which still reports how far it came.
    pub fn stop_folder(&self) {
        self.folder_stop.send_replace(());
    }

    /// Starts the `wanted` watches that do not run yet, and ends all others.
    pub fn watch(&mut self, wanted: [Option<&WatchRequest>; 2], ids: &ClusterIds) {
        let mut before = mem::take(&mut self.watches);
        for request in wanted.into_iter().flatten() {
            let running = before.remove(&request.id).unwrap_or_else(|| {
                let task = self.task(request.id, request.endpoint.clone(), ids);
                AbortOnDrop(self.tasks.spawn(run_watch(task, request.scope.clone())))
            });
            self.watches.insert(request.id, running);
        }
    }

    /// Runs work that does not go to the connected node, and sends its result.
    pub fn spawn<F: Future<Output = Msg> + Send + 'static>(
        &mut self,
        work: impl FnOnce(Client) -> F,
    ) {
        let (work, sender) = (work(self.client.clone()), self.sender.clone());
        self.tasks.spawn(async move {
            let _ = sender.send(work.await).await;
        });
    }

    fn task(&self, id: u64, endpoint: String, ids: &ClusterIds) -> Task {
        Task {
            id,
            endpoint,
            client: self.client.clone(),
            cluster_ids: ids.clone(),
            sender: self.sender.clone(),
        }
    }
}

async fn run(task: Task, op: Op, folder_stop: watch::Receiver<()>) {
    let (id, client, endpoint) = (task.id, &task.client, &task.endpoint);
    let node = client.node(endpoint);
    let answer = match op {
        Op::Data(op) => return data::run(&task, op).await,
        Op::Follow(op) => {
            sleep(DEBOUNCE).await;
            return data::operate(&task, op, Msg::Followed).await;
        }
        Op::Keys(request) => {
            if request.cursor.is_none() {
                sleep(DEBOUNCE).await;
            }
            Msg::Keys(id, request.send(client, endpoint).await)
        }
        Op::Sizes(prefix) => {
            let sizes = node.sizes(&prefix, SIZES_MAX).await;
            Msg::Sizes(id, sizes.unwrap_or_default().prefixes)
        }
        Op::History(wanted) => {
            let changes = history::with_change_sets(&task.pinned_client(), &wanted).await;
            Msg::History(id, changes.map_err(|error| error.why().to_owned()))
        }
        Op::Plan(set) => {
            let entries = change_sets::first_entries(&task.pinned_client(), &set).await;
            Msg::Plan(id, entries.map_err(|error| error.why().to_owned()))
        }
        Op::Folder(request) => folder::run(&task, request, folder_stop).await,
        Op::Top(report) => Msg::Top(id, Box::new(report.send(client, endpoint).await)),
        Op::Change(ChangeRequest::Plan(wanted)) => {
            let planned = change::plan(&task.pinned_client(), &wanted).await;
            let planned = planned.map(|(plan, _)| ChangeOutcome::Planned(Box::new(plan)));
            Msg::ChangeAnswered(id, Box::new(planned.map_err(Into::into)))
        }
        Op::Change(ChangeRequest::Apply { plan_id, .. }) => {
            let applied = change::apply(&task.pinned_client(), &plan_id, false).await;
            let applied = applied.map(ChangeOutcome::Applied);
            Msg::ChangeAnswered(id, Box::new(applied.map_err(Into::into)))
        }
        Op::Limit(order) => {
            let limits = node.change_limit(&order).await;
            Msg::Limited(limits.map_err(|error| error.why().to_owned()))
        }
        Op::Siblings => {
            let keys = siblings::first(&task.pinned_client(), SIBLINGS_MAX).await;
            Msg::Siblings(keys.map_err(|why| format!("{why:#}")))
        }
        Op::SideUsage(cluster_id) => {
            let usage = SideUsage::ask(client, endpoint, &cluster_id).await;
            Msg::Report(Report::SideUsage(cluster_id, usage))
        }
        Op::Inquire(inquiry) => {
            for report in inquiry.ask(client, endpoint).await {
                task.send(Msg::Report(report)).await;
            }
            return;
        }
    };
    task.send(answer).await;
}

async fn run_watch(task: Task, scope: Scope) {
    sleep(WATCH_DEBOUNCE).await;
    let message = |batch| Msg::Watched(task.id, batch);
    batches::run(&task.pinned_client(), &scope, &task.sender, message).await;
}
