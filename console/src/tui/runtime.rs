//! The event loop: handles keys, network messages, the clock and signals, and runs effects.
//!
//! It never waits for the network or the terminal, so keys and signals always work. It draws only after changes: at once after a key, but at
//! most four times a second for what the nodes report.

mod data;
mod folder;
mod subcommand;

use std::{
    io,
    process::ExitCode,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use jiff::Timestamp;
use ringmaster_client::Client;
use ringmaster_ops::{
    cluster::{Report, Target},
    collect::{
        Collector, connect,
        link::driver::{self, LinkHandle},
    },
    operations::{
        change,
        merge::{self, Sides},
        order::NodeOrder,
        procedure::{lease::LEASE_SECONDS, runner::Runner},
        progress::{ProcedureCommand, Progress},
    },
};
use tokio::{
    sync::{mpsc, watch},
    task::{JoinHandle, JoinSet},
    time::{MissedTickBehavior, interval, sleep_until, timeout},
};

use crate::{
    config::Settings,
    exit,
    output::{queue, report},
    tui::{
        action::ScreenId,
        app::{App, update},
        context::{Context, Tone},
        editor, frame,
        message::{ChangeAnswer, ChangeOutcome, ChangeRequest, Effect, Msg, top},
        terminal::{self, Input, Screen},
    },
};

/// Queued network messages; network tasks wait while the queue is full.
const QUEUE: usize = 256;
/// Messages handled before the next draw.
const BATCH: usize = 64;
/// From one draw to the next,
const FRAME: Duration = Duration::from_millis(50);
/// if only the feed or the clock has changed something,
const FEED_FRAME: Duration = Duration::from_millis(250);
/// and if only answers to the regular requests have come. Each node sends one every second.
const POLLS_FRAME: Duration = Duration::from_secs(1);
/// Time limit for a cancelled restart to start the nodes again.
const LAST_WAIT: Duration = Duration::from_secs(LEASE_SECONDS);
/// Queued progress updates of a procedure.
const PROGRESS_QUEUE: usize = 16;

/// Runs the dashboard until the operator quits.
pub async fn run(settings: Settings) -> ExitCode {
    let client = match connect::dashboard(&settings.endpoints, &settings.access) {
        Ok(client) => client,
        Err(error) => {
            report!("{error:#}");
            return exit::USAGE.into();
        }
    };

    let mut screen = match enter(&settings).await {
        Ok(screen) => screen,
        Err(exit) => return exit.into(),
    };
    let (ended, it) = match Loop::new(settings, client, &screen) {
        Ok(mut it) => (it.run(&mut screen).await, Some(it)),
        Err(error) => (Err(error), None),
    };
    let is_interrupted = screen.has_ended;
    drop(screen);
    if let Some(mut it) = it {
        it.end_procedure().await;
    }
    finish(ended, is_interrupted).await
}

/// Sets up the terminal, or reports why it cannot.
pub async fn enter(settings: &Settings) -> Result<Screen, exit::Exit> {
    let entered = Screen::enter(settings);
    if let Err(error) = &entered {
        report!("the dashboard needs a terminal: {error}. In scripts, use `ringmaster status`");
        queue::finish(false).await;
    }
    entered.map_err(|_| exit::FAILED)
}

/// Reports an error, and waits until the terminal is restored. The screen must be dropped before.
pub async fn finish(ended: anyhow::Result<exit::Exit>, is_interrupted: bool) -> ExitCode {
    let exit = ended.unwrap_or_else(|error| {
        report!("{error:#}");
        exit::FAILED
    });
    queue::finish(is_interrupted).await;
    exit.into()
}

struct Loop {
    settings: Settings,
    app: App,
    /// Zero of the console's clock.
    epoch: Instant,
    client: Client,
    link: LinkHandle,
    messages: mpsc::Receiver<Msg>,
    sender: mpsc::Sender<Msg>,
    /// Running requests; aborted when the console ends.
    tasks: JoinSet<()>,
    /// Among them the page of keys, and the read that follows the cursor.
    listing: data::Latest,
    following: data::Latest,
    /// The reports of the top screen, one of each kind.
    reports: [data::Latest; top::Request::KINDS],
    folders: folder::Folders,
    /// And the watches of the listed folder and the selected key.
    watches: [data::Watching; 2],
    /// The procedure that was started last.
    procedure: Option<Run>,
    /// Set if something has changed since the last draw.
    draw_at: Option<Instant>,
    drawn: Instant,
}

struct Run {
    /// Set to true to cancel the procedure.
    cancel: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// The exit code, if the loop is to end.
type Step = Option<exit::Exit>;

impl Loop {
    fn new(mut settings: Settings, client: Client, screen: &Screen) -> anyhow::Result<Self> {
        let epoch = Instant::now();
        let (sender, messages) = mpsc::channel(QUEUE);
        let link = driver::spawn(&client, epoch, sender.clone());
        let mut app = App::new(Context::new(
            settings.display,
            settings.read_only,
            Timestamp::now(),
        ));
        app.ctx.size = screen.size()?;
        app.ctx.clusters.clone_from(&settings.clusters);
        app.ctx.name.clone_from(&settings.name);
        if let Some(prefix) = settings.top.take() {
            app.ctx.open(ScreenId::Top);
            app.screens.top.narrow_to(prefix);
        }
        if !settings.warnings.is_empty() {
            app.ctx.notify(Tone::Warning, settings.warnings.join("; "));
        } else if let Some(command) = &settings.suggested_command {
            app.ctx.suggest_command(command);
        }
        Ok(Self {
            settings,
            app,
            epoch,
            client,
            link,
            messages,
            sender,
            tasks: JoinSet::new(),
            listing: data::Latest::default(),
            following: data::Latest::default(),
            reports: Default::default(),
            folders: folder::Folders::default(),
            watches: Default::default(),
            procedure: None,
            draw_at: Some(epoch),
            drawn: epoch,
        })
    }

    async fn run(&mut self, screen: &mut Screen) -> anyhow::Result<exit::Exit> {
        let mut seconds = interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            if self.draw_at.is_some_and(|at| Instant::now() >= at) {
                self.draw(screen)?;
            }
            let draw_at = self.draw_at.unwrap_or(self.drawn);
            let step = tokio::select! {
                input = screen.next(&mut self.settings) => self.input(input?, screen)?,
                Some(msg) = self.messages.recv() => self.messages(msg, screen)?,
                _ = seconds.tick() => self.take(Msg::Second, screen)?,
                () = sleep_until(draw_at.into()), if self.draw_at.is_some() => None,
                // Tasks send their results themselves.
                Some(_) = self.tasks.join_next() => None,
            };
            if let Some(exit) = step {
                return Ok(exit);
            }
        }
    }

    /// Cancels a running restart or merge when the dashboard ends. Nodes in standby that do not respond in
    /// time start automatically when their leases expire.
    async fn end_procedure(&mut self) {
        let Some(Run { cancel, mut task }) = self.procedure.take() else {
            return;
        };
        if task.is_finished() {
            return;
        }
        report!("cancelling what this console is running; nodes in standby start again");
        cancel.send_replace(true);
        let ended = async {
            loop {
                tokio::select! {
                    _ = &mut task => return,
                    // drains the queue, so that the procedure does not block on it
                    Some(_) = self.messages.recv() => {}
                }
            }
        };
        let _ = timeout(LAST_WAIT, ended).await;
    }

    fn draw(&mut self, screen: &mut Screen) -> io::Result<()> {
        self.set_clocks();
        screen.draw(|buf, area| frame::draw(buf, area, &self.app))?;
        self.draw_at = None;
        self.drawn = Instant::now();
        Ok(())
    }

    fn set_clocks(&mut self) {
        let now_ms = self.epoch.elapsed().as_millis() as u64;
        self.app.ctx.set_time(now_ms, Timestamp::now());
    }

    fn input(&mut self, input: Input, screen: &mut Screen) -> anyhow::Result<Step> {
        match input {
            Input::Msg(msg) => self.take(msg, screen),
            Input::Suspend => {
                // as for Ctrl+Z: a stopped console could not continue its procedure
                match self.app.ctx.check_idle() {
                    Ok(()) => screen.suspend()?,
                    Err(why) => self.app.ctx.notify(Tone::Warning, why),
                }
                Ok(None)
            }
            Input::End(exit) => Ok(Some(exit)),
        }
    }

    /// Handles queued messages together, so that a burst needs only one draw.
    fn messages(&mut self, first: Msg, screen: &mut Screen) -> anyhow::Result<Step> {
        let mut step = self.take(first, screen)?;
        for _ in 0..BATCH {
            if step.is_none()
                && let Ok(msg) = self.messages.try_recv()
            {
                step = self.take(msg, screen)?;
            }
        }
        Ok(step)
    }

    fn take(&mut self, msg: Msg, screen: &mut Screen) -> anyhow::Result<Step> {
        self.set_clocks();
        let pause = match &msg {
            _ if self.app.ctx.cluster.members.is_none() => FRAME,
            Msg::Report(Report::Node(_) | Report::Observations { .. } | Report::Figures { .. }) => {
                POLLS_FRAME
            }
            Msg::Report(_) | Msg::Second => FEED_FRAME,
            _ => FRAME,
        };
        let draw_at = self.drawn + pause;
        self.draw_at = Some(self.draw_at.map_or(draw_at, |at| at.min(draw_at)));
        for effect in update(&mut self.app, msg) {
            if let Some(exit) = self.effect(effect, screen)? {
                return Ok(Some(exit));
            }
        }
        let wanted = self.app.screens.data.live.requests();
        for (watching, request) in self.watches.iter_mut().zip(wanted) {
            watching.set(request, &mut self.tasks, &self.client, &self.sender);
        }
        Ok(None)
    }

    fn effect(&mut self, effect: Effect, screen: &mut Screen) -> anyhow::Result<Step> {
        let (client, sender) = (self.client.clone(), self.sender.clone());
        match effect {
            Effect::Quit => return Ok(Some(exit::OK)),
            Effect::Suspend => screen.suspend()?,
            Effect::RetryNow => self.link.retry_now(),
            Effect::AcceptCluster(id) => self.link.accept_cluster(id),
            Effect::Switch(name) => {
                if let Some(mut settings) = self.settings.of(&name) {
                    settings.warnings.clear();
                    settings.suggested_command = None;
                    match connect::dashboard(&settings.endpoints, &settings.access) {
                        // ends the connections to the other cluster, and forgets its state
                        Ok(client) => *self = Self::new(settings, client, screen)?,
                        Err(error) => self.app.ctx.notify(Tone::Warning, format!("{error:#}")),
                    }
                }
            }
            Effect::Data { endpoint, request } => {
                let ids = self.app.ctx.link.cluster_ids.clone();
                self.tasks
                    .spawn(data::run(client, endpoint, ids, request, sender));
            }
            Effect::Folder(request) => {
                let (tasks, ids) = (&mut self.tasks, &self.app.ctx.link.cluster_ids);
                self.folders.start(request, tasks, &client, ids, sender);
            }
            Effect::StopFolder => self.folders.stop(),
            Effect::Follow { endpoint, request } => {
                let read = data::follow(client, endpoint, request, sender);
                self.following.spawn(&mut self.tasks, read);
            }
            Effect::Keys {
                endpoint,
                id,
                request,
            } => {
                let page = data::list(client, endpoint, id, request, sender);
                self.listing.spawn(&mut self.tasks, page);
            }
            Effect::Top {
                endpoint,
                id,
                request,
            } => {
                self.reports[request.kind()].spawn(&mut self.tasks, async move {
                    let answer = request.send(&client, &endpoint).await;
                    let _ = sender.send(Msg::Top(id, Box::new(answer))).await;
                });
            }
            Effect::Log { target, after } => {
                self.tasks.spawn(async move {
                    let answer = target.node(&client).log(after).await;
                    let answer = answer.map_err(|error| error.why().to_owned());
                    let _ = sender
                        .send(Msg::Report(Report::Log(target.id, answer)))
                        .await;
                });
            }
            Effect::Change {
                endpoint,
                id,
                order,
            } => {
                self.tasks
                    .spawn(change(client, endpoint, id, order, sender));
            }
            Effect::Limit { endpoint, order } => {
                self.tasks.spawn(async move {
                    let answer = client.node(&endpoint).change_limit(&order).await;
                    let answer = answer.map_err(|error| error.why().to_owned());
                    let _ = sender.send(Msg::Limited(answer)).await;
                });
            }
            Effect::Siblings { endpoint } => {
                self.tasks
                    .spawn(data::siblings(client.with_endpoints(&[endpoint]), sender));
            }
            Effect::Subcommand(wanted) => {
                let ended = screen.lend(|| subcommand::run(&wanted, &self.app.ctx.link))?;
                self.app
                    .ctx
                    .warn_on(ended.map_err(|why| format!("{why:#}")));
            }
            Effect::Procedure(command) => self.command(command, client),
            Effect::Order(order, targets) => {
                self.tasks.spawn(give(client, order, targets, sender));
            }
            Effect::PlanMerge(sides) => {
                self.tasks.spawn(plan_merge(client, sides, sender));
            }
            Effect::Inquire { endpoint, inquiry } => {
                self.tasks.spawn(async move {
                    for report in inquiry.ask(&client, &endpoint).await {
                        let _ = sender.send(Msg::Report(report)).await;
                    }
                });
            }
            Effect::Yank(text) => yank(&mut self.app, &text),
            Effect::Editor(text) => {
                let edited = screen.lend(|| editor::edit(&text))?;
                let edited = edited.map_err(|why| format!("{why:#}"));
                return self.take(Msg::Edited(edited), screen);
            }
        }
        Ok(None)
    }

    fn begin<F>(&mut self, start: impl FnOnce(mpsc::Sender<Progress>, watch::Receiver<bool>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (cancel, cancelled) = watch::channel(false);
        let (progress, steps) = mpsc::channel(PROGRESS_QUEUE);
        self.tasks.spawn(forward(steps, self.sender.clone()));
        let task = tokio::spawn(start(progress, cancelled));
        self.procedure = Some(Run { cancel, task });
    }

    fn command(&mut self, command: ProcedureCommand, client: Client) {
        match command {
            ProcedureCommand::Start(job, targets) => self.begin(|progress, cancelled| async move {
                let members = Collector::new(&client)
                    .expecting(&targets)
                    .current_addresses()
                    .await;
                let client = client.with_endpoints(&members);
                Runner::new(client, targets, job, progress, cancelled)
                    .run()
                    .await;
            }),
            ProcedureCommand::Merge { plan, into } => self.begin(|progress, cancelled| {
                merge::run_as_procedure(client, plan, into, progress, cancelled)
            }),
            ProcedureCommand::Cancel => {
                if let Some(run) = &self.procedure {
                    run.cancel.send_replace(true);
                }
            }
        }
    }
}

pub fn yank(app: &mut App, text: &str) {
    if let Some(advice) = terminal::yank(text) {
        app.ctx.notify(Tone::Info, advice);
    }
}

async fn forward(mut steps: mpsc::Receiver<Progress>, sender: mpsc::Sender<Msg>) {
    while let Some(progress) = steps.recv().await {
        let msg = Msg::Progress(Box::new(progress));
        if sender.send(msg).await.is_err() {
            return;
        }
    }
}

/// Asks the nodes of all clusters, and plans to merge all that answer.
async fn plan_merge(client: Client, sides: Sides, sender: mpsc::Sender<Msg>) {
    let survey = merge::survey_whole(&client.into(), &sides).await;
    let plan = survey.map_err(|e| e.to_string());
    let plan = plan.and_then(|survey| merge::plan(&survey).map_err(|refusal| refusal.0));
    let _ = sender.send(Msg::MergePlanned(sides, plan)).await;
}

/// Gives an order to all `targets` at once.
async fn give(client: Client, order: NodeOrder, targets: Vec<Target>, sender: mpsc::Sender<Msg>) {
    let confirmed = join_all(targets.iter().map(|t| t.clone().confirmed(&client))).await;
    let ids = targets.into_iter().map(|t| t.id);
    let results = order.send_to(&client, ids.zip(confirmed)).await;
    let _ = sender.send(Msg::Ordered(results)).await;
}

/// Plans or applies a ring change.
async fn change(
    client: Client,
    endpoint: String,
    id: u64,
    order: ChangeRequest,
    sender: mpsc::Sender<Msg>,
) {
    let client = client.with_endpoints(&[endpoint]);
    let result = match &order {
        ChangeRequest::Plan(wanted) => {
            let planned = change::plan(&client, wanted).await;
            planned.map(|(plan, _)| ChangeOutcome::Planned(Box::new(plan)))
        }
        ChangeRequest::Apply { plan_id, .. } => {
            let applied = change::apply(&client, plan_id, false).await;
            applied.map(ChangeOutcome::Applied)
        }
    };
    let answer = ChangeAnswer {
        id,
        result: result.map_err(Into::into),
    };
    let _ = sender.send(Msg::ChangeAnswered(Box::new(answer))).await;
}
