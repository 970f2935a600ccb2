//! `ringmaster open`: the dashboard with a bundle. It has no client, so nothing here can reach a cluster.

use std::{fs::File, path::Path, process::ExitCode, time::Duration};

use anyhow::Context as _;
use jiff::tz::TimeZone;
use ringmaster_ops::{
    cluster::{link::IS_FILE, log::NodeLog},
    collect::bundle::Bundle,
};
use ringmaster_shared::time::TimeFormat;
use tokio::{
    task::block_in_place,
    time::{MissedTickBehavior, interval},
};

use crate::{
    cli::args::Common,
    config::{Display, Settings},
    exit::{self, Exit},
    output::report,
    tui::{
        app::{App, update},
        context::{Context, Tone},
        frame,
        message::Effect,
        runtime::{enter, finish, yank},
        terminal::{Input, Screen},
    },
};

const SECOND_MS: u64 = 1_000;

pub async fn open(path: &Path, common: &Common) -> ExitCode {
    let read = || Bundle::decode(File::open(path)?);
    let bundle = block_in_place(read).with_context(|| format!("cannot open {}", path.display()));
    let bundle = match bundle {
        Ok(bundle) => bundle,
        Err(error) => {
            report!("{error:#}");
            return exit::FAILED.into();
        }
    };
    let settings = Settings::new(common, Vec::new());
    let mut app = dashboard(&bundle, settings.display);
    app.ctx.times = TimeFormat::Local(TimeZone::system());
    let mut screen = match enter(&settings).await {
        Ok(screen) => screen,
        Err(exit) => return exit.into(),
    };
    let shown = Box::pin(show(app, settings, &mut screen)).await;
    let is_interrupted = screen.has_ended;
    drop(screen);
    finish(shown, is_interrupted).await
}

/// A dashboard that shows the bundle. Its clock stands still.
fn dashboard(bundle: &Bundle, display: Display) -> App {
    let (cluster, at) = bundle.replay();
    let mut app = App::new(Context::new(display, true, at.utc));
    app.ctx.set_time(at.now_ms, at.utc);
    app.ctx.link = bundle.link();
    app.ctx.cluster = cluster;
    app
}

async fn show(mut app: App, mut settings: Settings, screen: &mut Screen) -> anyhow::Result<Exit> {
    app.ctx.size = screen.size()?;
    let mut seconds = interval(Duration::from_millis(SECOND_MS));
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        screen.draw(|buf, area| frame::draw(buf, area, &app))?;
        let input = tokio::select! {
            input = screen.next(&mut settings) => input?,
            _ = seconds.tick(), if app.ctx.toast.is_some() => {
                age_notification(&mut app);
                continue;
            }
        };
        let effects = match input {
            Input::Msg(msg) => update(&mut app, msg),
            Input::Suspend => vec![Effect::Suspend],
            Input::End(exit) => return Ok(exit),
        };
        for effect in effects {
            match effect {
                Effect::Quit => return Ok(exit::OK),
                Effect::Suspend => screen.suspend()?,
                Effect::Yank(text) => yank(&mut app, &text),
                Effect::Log { target, .. } => {
                    let logs = &mut app.ctx.cluster.logs;
                    logs.entry(target.id).or_insert_with(|| NodeLog {
                        problem: Some("it is not in this file".to_owned()),
                        ..NodeLog::default()
                    });
                }
                _ => app.ctx.notify(Tone::Warn, IS_FILE),
            }
        }
    }
}

/// The clock of the screens stands still, but a notification must not stay.
fn age_notification(app: &mut App) {
    if let Some(toast) = &mut app.ctx.toast {
        toast.until_ms = toast.until_ms.saturating_sub(SECOND_MS);
    }
    let now_ms = app.ctx.now_ms;
    app.ctx.toast.take_if(|toast| toast.until_ms <= now_ms);
}

#[cfg(test)]
mod tests;
