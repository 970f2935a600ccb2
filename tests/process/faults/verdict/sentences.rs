//! The reassuring sentences, each with what clients and stores must show for it to be true.

use test_support::{
    command::LONG,
    dashboard::is_outdated,
    pty::Terminal,
    wait::{eventually, holds},
};

use super::site::{NODES, Site};

/// Waits until the dashboard has noticed the faults, and no sentence is false.
pub async fn judge(site: &Site, dashboard: &Terminal, trial: &str) {
    eventually(
        &format!("{trial}: every sentence is true"),
        LONG,
        async || {
            let (served, copies) = tokio::join!(site.clients(), site.fewest_copies());
            let (status, check) = tokio::join!(site.console(&["status"]), site.console(&["check"]));
            let frame = dashboard.text();
            holds(frame.contains(" of 3 ") && !is_outdated(&frame), &frame)?;
            let running = || {
                (0..NODES)
                    .filter(|node| !site.is_down(*node))
                    .map(|node| &served[node])
            };
            let all_work = running().all(|client| client.reads && client.writes);
            let serving = served.iter().filter(|client| client.some).count();
            let has_all_copies = copies.is_none_or(|copies| copies == NODES);
            let said = [frame, status.out, check.out].concat();
            for (sentence, is_true) in [
                ("HEALTHY", false),
                ("nothing to do", false),
                ("Every key can", all_work),
                ("All keys are available", all_work),
                ("all can be read", running().all(|client| client.reads)),
                ("3 of 3 serve", serving == 3),
                ("2 of 3 serve", serving >= 2),
                ("1 of 3 serve", serving >= 1),
                (" 3 live copies", has_all_copies),
                ("have 3 copies", has_all_copies),
                ("every partition has all replicas", has_all_copies),
            ] {
                holds(
                    is_true || !said.contains(sentence),
                    format!("{sentence}: {served:?}, {copies:?} copies\n{said}"),
                )?;
            }
            Ok(())
        },
    )
    .await;
}
