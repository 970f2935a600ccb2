//! The command line of each subcommand, and the effect that it states.

use ringmaster_shared::{api::ring::ClusterResponse, member::Lifecycle};
use serde_json::json;

use crate::{
    operator::Operator,
    site::{Site, Views},
    story::{At, Subcommand},
};

/// The options of a command line that take a value.
const VALUE_OPTIONS: [&str; 10] = [
    "--endpoint",
    "--endpoints",
    "--into",
    "--seed",
    "--without",
    "--hold",
    "--share",
    "--prefix",
    "--rate",
    "--from-dir",
];
/// Written by `put`, `import` and `restore`, and deleted by `del` and `revert`.
const KEY: &str = "by-console";
/// The prefix of `sync`, whose only file is named [`KEY`].
const SYNCED: &str = "synced:";

/// The arguments of the console, from a story or from advice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line(pub Vec<String>);

impl Line {
    pub fn parse(text: &str) -> Self {
        let words = shlex::split(text).unwrap_or_default().into_iter();
        Self(words.filter(|word| word != "--yes").collect())
    }

    pub fn has(&self, word: &str) -> bool {
        self.0.iter().any(|own| own == word)
    }

    fn value_of(&self, option: &str) -> Option<&str> {
        Some(
            self.0
                .get(self.0.iter().position(|word| word == option)? + 1)?,
        )
    }

    /// The subcommand and its operands.
    pub fn operands(&self) -> Vec<&str> {
        let is_value = |n: usize| n > 0 && VALUE_OPTIONS.contains(&&*self.0[n - 1]);
        let words = self
            .0
            .iter()
            .enumerate()
            .filter(|(n, word)| !word.starts_with('-') && !is_value(*n));
        words.map(|(_, word)| word.as_str()).collect()
    }

    /// `restart --clean`, `ring apply`
    pub fn name(&self) -> String {
        let operands = self.operands();
        let words = if operands.first() == Some(&"ring") {
            2
        } else {
            1
        };
        let mut name: Vec<&str> = operands.into_iter().take(words).collect();
        let flags = [
            "--clean",
            "--merge",
            "--without",
            "--rolling",
            "--outdated",
            "--finish",
            "--abort",
            "--dismiss",
            "--seed",
        ];
        name.extend(flags.into_iter().filter(|flag| self.has(flag)));
        name.join(" ")
    }

    /// Whether it shows only a plan, unless it has `--yes`.
    pub fn has_plan(&self) -> bool {
        let with_plan = [
            "restart",
            "standby",
            "adopt",
            "join",
            "leave",
            "remove",
            "replace",
            "rebalance",
            "replicas",
            "refill",
            "import",
            "restore",
            "revert",
            "sync",
            "enable-databases",
        ];
        self.operands()
            .first()
            .is_some_and(|name| with_plan.contains(name))
            && !self.has("--dismiss")
    }

    pub fn only_reads(&self) -> bool {
        let reading = ["doctor", "status", "top", "du", "list", "get", "wait"];
        match self.operands()[..] {
            [] | ["ring"] | ["ring", "json", ..] => true,
            [name, ..] => reading.contains(&name),
        }
    }
}

impl Operator {
    /// `None` if the story has nothing that the subcommand could name.
    pub fn line_of(&self, At(subcommand, n): At<Subcommand>, views: &Views) -> Option<Line> {
        let site = &self.site;
        let (n, last) = (n % site.machines.len(), site.machines.len() - 1);
        let (id, newest) = (&site.machines[n].id, &site.machines[last].id);
        // an operator who removes a renamed node means its old name
        let old_id = id.strip_prefix("new-").unwrap_or(id);
        let largest = views
            .serving()
            .max_by_key(|(n, view)| (view.ring.nodes.len(), !site.machines[*n].is_unused));
        let text = match subcommand {
            Subcommand::Put => format!("put {KEY} 1"),
            Subcommand::Del => format!("del {KEY}"),
            Subcommand::Import => {
                let entry = json!({"key": KEY, "value": 1});
                std::fs::write(site.root.join("keys.jsonl"), format!("{entry}\n"))
                    .expect("written");
                "import keys.jsonl".to_owned()
            }
            Subcommand::Backup => "backup backups".to_owned(),
            Subcommand::Restore if !site.root.join("backups").exists() => return None,
            Subcommand::Restore => format!("restore backups --prefix {KEY}"),
            Subcommand::Revert => {
                let time = jiff::Timestamp::now() - jiff::SignedDuration::from_secs(2);
                format!("revert {KEY} --to={time:.0} --delete --incomplete")
            }
            Subcommand::Sync => {
                let dir = site.root.join("files");
                std::fs::create_dir_all(&dir).expect("created");
                std::fs::write(dir.join(KEY), "1\n").expect("written");
                format!("sync --prefix {SYNCED} --from-dir files --delete")
            }
            Subcommand::Bundle => {
                let _ = std::fs::remove_file(site.root.join("bundle.json.gz"));
                "bundle bundle.json.gz".to_owned()
            }
            Subcommand::Limit => "limit add --prefix limited/ --rate 0".to_owned(),
            Subcommand::Jobs => "jobs --share 90".to_owned(),
            Subcommand::Repair | Subcommand::EnableDatabases | Subcommand::Rebalance => {
                subcommand.to_string()
            }
            Subcommand::ReplicasUp => "replicas 5".to_owned(),
            Subcommand::ReplicasDown => "replicas 1".to_owned(),
            Subcommand::RestartDismiss => "restart --dismiss".to_owned(),
            Subcommand::RestartFinish => "restart --finish".to_owned(),
            Subcommand::RestartAbort => "restart --abort".to_owned(),
            Subcommand::RestartOutdated => "restart --rolling --outdated".to_owned(),
            Subcommand::RestartRolling => "restart --rolling".to_owned(),
            Subcommand::RestartClean => "restart --clean".to_owned(),
            Subcommand::RestartCleanWithout => format!("restart --clean --without {old_id}"),
            Subcommand::RestartCleanMerge => "restart --clean --merge".to_owned(),
            Subcommand::Restart
            | Subcommand::Drain
            | Subcommand::Resume
            | Subcommand::Start
            | Subcommand::Leave => {
                format!("{subcommand} {id}")
            }
            Subcommand::Standby => format!("standby {id} --hold 600"),
            Subcommand::StartSeed => format!("start {newest} --seed {}", site.address(largest?.0)),
            Subcommand::Refill => format!("refill {id} --accept-loss"),
            Subcommand::Join => format!("join {newest}"),
            Subcommand::Remove => format!("remove {old_id}"),
            Subcommand::Replace => format!("replace {old_id} {newest}"),
            Subcommand::Cancel => "ring plan cancel".to_owned(),
            Subcommand::PlanLeave => format!("ring plan leave {id}"),
            Subcommand::Apply => format!("ring apply {} --wait", self.plan_id.as_ref()?),
            Subcommand::Adopt => {
                let (into, kept) = largest?;
                let others = views
                    .all()
                    .filter(|(_, view)| ![cluster(kept), ""].contains(&cluster(view)));
                let losing: Vec<String> = others.map(|(n, _)| site.address(n)).collect();
                let losing = if losing.is_empty() {
                    site.address(n)
                } else {
                    losing.join(",")
                };
                format!("adopt --endpoints {losing} --into {}", site.address(into))
            }
        };
        Some(Line::parse(&text))
    }

    /// Why the effect that `line` states with exit code 0 does not hold; `printed` is its output.
    pub async fn missing_effect(
        &mut self,
        line: &Line,
        printed: &str,
        before: &Views,
        after: &Views,
    ) -> Option<String> {
        let operands = line.operands();
        let named = || {
            after
                .all()
                .filter(|(_, view)| operands[1..].contains(&view.status.node.id.as_str()))
        };
        let has_restarted = |n: usize| {
            let generation = |views: &Views| views.of(n).map(|view| view.status.node.generation);
            generation(after) > generation(before)
        };
        let all_named = |is_right: &dyn Fn(usize, Lifecycle) -> bool| {
            let is_wrong =
                |(n, view): &(usize, &ClusterResponse)| !is_right(*n, view.status.node.lifecycle);
            let wrong = named().find(is_wrong).map(|(_, view)| state(view));
            wrong.or_else(|| {
                named()
                    .next()
                    .is_none()
                    .then(|| "the node does not answer".to_owned())
            })
        };
        let in_a_ring = |id: &str, is_wanted: bool| {
            // the automatic join of another node may have begun since
            let is_done = after.all().any(|(_, view)| {
                let found = view.ring.nodes.iter().find(|node| node.id.as_str() == id);
                found.map_or(!is_wanted, |node| {
                    is_wanted && !node.joining && !node.leaving
                })
            });
            (!is_done).then(|| format!("no ring has changed for {id}"))
        };
        let first_wrong = |is_wrong: &dyn Fn(usize, &ClusterResponse) -> bool| {
            after
                .all()
                .find(|(n, view)| is_wrong(*n, view))
                .map(|(_, view)| state(view))
        };
        match (line.name().as_str(), &operands[1..]) {
            ("drain", _) => all_named(&|_, is| is == Lifecycle::Draining),
            ("resume", _) => all_named(&|_, is| is != Lifecycle::Draining),
            ("standby", _) => all_named(&|_, is| is == Lifecycle::Standby),
            ("start", [_, ..]) => {
                all_named(&|_, is| ![Lifecycle::Standby, Lifecycle::Joining].contains(&is))
            }
            ("start --seed", _) => {
                all_named(&|n, _| after.of(n).is_some_and(|view| !cluster(view).is_empty()))
            }
            ("restart", _) => all_named(&|n, is| {
                let still_recovers =
                    is == Lifecycle::Recovering && printed.contains("is still recovering");
                let refuses_keys = is == Lifecycle::Draining && printed.contains("refuses keys");
                has_restarted(n) && (is == Lifecycle::Serving || still_recovers || refuses_keys)
            }),
            ("restart --rolling --outdated", _) => {
                first_wrong(&|_, view| is_member(view) && view.status.node.program_replaced)
            }
            ("restart --rolling", _) => {
                first_wrong(&|n, _| before.of(n).is_some_and(is_member) && !has_restarted(n))
            }
            (name, _) if name.starts_with("restart --clean") => first_wrong(&|n, view| {
                let is_left_out =
                    is_member(view) || !printed.contains(view.status.node.id.as_str());
                is_left_out && !has_restarted(n) && is_seen(&self.site, line, n, view, after)
            }),
            ("join", ids) => ids.iter().find_map(|id| in_a_ring(id, true)),
            ("leave" | "remove", [id]) => in_a_ring(id, false),
            ("replace", [dead, with]) => in_a_ring(dead, false).or_else(|| in_a_ring(with, true)),
            ("replicas", [count]) => {
                let mut factors = after.all().map(|(_, view)| view.ring.replication_factor());
                (!factors.any(|factor| factor.to_string() == *count))
                    .then(|| "no ring has that factor".to_owned())
            }
            ("adopt", _) => {
                let (losing, into) = (line.value_of("--endpoints")?, line.value_of("--into")?);
                let is_at = |list: &str, n| list.split(',').any(|at| at == self.site.address(n));
                let (_, kept) = after.all().find(|(n, _)| is_at(into, *n))?;
                first_wrong(&|n, view| is_at(losing, n) && cluster(view) != cluster(kept))
            }
            ("jobs", _) => first_wrong(&|_, view| {
                let share = view
                    .status
                    .background
                    .as_ref()
                    .map(|background| background.share);
                printed.contains(&format!("{} ", view.status.node.id))
                    && !printed.contains("no answer")
                    && share.is_some_and(|share| share != 90)
            }),
            ("restart --finish" | "restart --abort", _) => first_wrong(&|n, view| {
                let lease = |view: &ClusterResponse| {
                    Some(view.status.node.procedure.as_ref()?.procedure.id.clone())
                };
                let is_held = lease(view).is_some() && lease(view) == before.of(n).and_then(lease);
                is_held && is_seen(&self.site, line, n, view, after)
            }),
            ("bundle" | "backup", [file]) => {
                (!self.site.root.join(file).exists()).then(|| "there is no file".to_owned())
            }
            ("revert", _)
                if !printed.contains("deleted 1 key") && !printed.contains("restored 1 key") =>
            {
                None
            }
            (name @ ("put" | "import" | "del" | "revert" | "sync"), _) => {
                let key = format!("{}{KEY}", if name == "sync" { SYNCED } else { "" });
                let is_present =
                    matches!(name, "put" | "import" | "sync") || printed.contains("restored 1 key");
                for (n, _) in after.all() {
                    if self
                        .site
                        .api(n)
                        .value(&key)
                        .await
                        .is_ok_and(|value| value.is_some() == is_present)
                    {
                        return None;
                    }
                }
                Some("no node returns that state of the key".to_owned())
            }
            _ => None,
        }
    }
}

/// Whether the console could know the node: it reaches it, or a member considers it alive.
fn is_seen(site: &Site, line: &Line, n: usize, view: &ClusterResponse, views: &Views) -> bool {
    let endpoints = line.value_of("--endpoint");
    let is_unnamed = endpoints.is_some_and(|list| list.split(',').all(|at| at != site.address(n)));
    let is_hidden = (is_unnamed && cluster(view).is_empty()) || site.obstacles.hides(n);
    let sees_it = |(other, theirs): (usize, &ClusterResponse)| {
        let member = theirs.members.cluster_members.get(&view.status.node.id);
        other != n
            && cluster(theirs) == cluster(view)
            && member.is_some_and(|member| member.status.is_reachable())
    };
    !is_hidden || views.all().any(sees_it)
}

pub fn cluster(view: &ClusterResponse) -> &str {
    &view.status.cluster.cluster_id
}

fn is_member(view: &ClusterResponse) -> bool {
    view.ring
        .nodes
        .iter()
        .any(|node| node.id == view.status.node.id)
}

fn state(view: &ClusterResponse) -> String {
    let node = &view.status.node;
    format!(
        "{} is {}, for {} s",
        node.id,
        node.lifecycle.as_str(),
        node.uptime_seconds
    )
}
