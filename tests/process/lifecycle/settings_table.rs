//! Every setting, crossed with every kind of start. The table of settings says which of them apply it.
//!
//! In each cell, the status and the doctor name the edit until it is applied, the exit code is true, and no key is lost.
//! A reboot at the end changes nothing.

use std::{collections::BTreeSet, fs};

use reqwest::Method;
use ringmaster_shared::{
    api::health::StatusResponse,
    member::Lifecycle,
    settings::{self, SETTINGS, TakesEffect},
};
use serde_json::json;
use test_support::{
    access::AccessFiles,
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    node::{Node, copy_dir},
    port::free_port,
    process,
    released::LATEST,
    wait::{GENEROUS, eventually, holds},
};

use super::from_files::{
    CLEAN, ROLLING, edit, install, other_directory, start, start_with, succeeds, write,
};

const ORDINARY: &str = r#"
redis_overlap = true
zone = "other"
allowed_hosts = "ring.example.com"
join = "manual"
existing_cluster = true
new_cluster = true
wait_after_leave = true
replication_factor = 2
log_format = "json"
log_level = "warn"
limits.connections = 900
limits.requests = 100
limits.feeds = 10
limits.watchers = 100
limits.watch_bytes = "64MiB"
limits.threads = 3
limits.background_share = 20
limits.value_bytes = "2MiB"
limits.body_bytes_total = "128MiB"
limits.header_timeout = "20s"
limits.body_timeout = "40s"
limits.request_timeout = "7s"
limits.drain_timeout = "12s"
storage.cache_bytes = "70MiB"
storage.segment_bytes = "2MiB"
storage.hint_bytes = "32MiB"
storage.reserve_bytes = "2MiB"
storage.min_free_bytes = "16MiB"
storage.hint_max_age = "60m"
storage.tombstone_grace = "20m"
history.prefixes = "config/"
history.bytes = "2MiB"
history.max_age = "7d"
gossip.interval = "150ms"
gossip.fanout = 2
gossip.probe_interval = "2s"
gossip.probe_timeout = "900ms"
gossip.indirect_probes = 2
gossip.suspicion_mult = 5
gossip.suspicion_max_mult = 5
gossip.awareness_max = 4
gossip.retransmit_mult = 5
gossip.push_pull_interval = "10s"
gossip.reconnect_interval = "2s"
gossip.packet_bytes = 1200
"#;

/// The settings of a row are changed together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Row {
    Ordinary,
    /// The first step of turning on TLS, tokens and gossip keys.
    Access,
    /// Only with other members: a lone node would wait for its seeds.
    Seeds,
    Port,
    Bind,
    EmptyDirectory,
    CopiedDirectory,
    /// Only while the store is closed.
    MovedDirectory,
    Copy,
    NodeId,
}

const ROWS: [Row; 10] = [
    Row::Ordinary,
    Row::Access,
    Row::Seeds,
    Row::Port,
    Row::Bind,
    Row::EmptyDirectory,
    Row::CopiedDirectory,
    Row::MovedDirectory,
    Row::Copy,
    Row::NodeId,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    /// With `--check` before it.
    ColdStart,
    Restart,
    /// The edit comes before the standby; in the next three, during it.
    Standby,
    StartFromStandby,
    RestartFromStandby,
    StandbyTimeout,
    Rolling,
    Clean,
    Merge,
    Upgrade,
    Rollback,
}

impl Column {
    fn is_in_standby(self) -> bool {
        matches!(
            self,
            Self::StartFromStandby | Self::RestartFromStandby | Self::StandbyTimeout
        )
    }
}

/// The lines of a row.
struct Edit {
    text: String,
    port: u16,
    /// The files that it names.
    _access: Option<AccessFiles>,
}

impl Edit {
    fn new(row: Row, node: &Node, seed: &str) -> Self {
        let (port, access) = (
            free_port(),
            (row == Row::Access).then(|| AccessFiles::create(1)),
        );
        let text = match (row, &access) {
            (Row::Ordinary, _) => format!(
                "{ORDINARY}redis_port = {port}\nadvertise = '127.0.0.1:{}'\ndiscovery_service = 'consul://127.0.0.1:{}/down'",
                node.port,
                free_port()
            ),
            (Row::Access, Some(files)) => format!(
                "{}enforce_access = false\ngossip.keyring_file = '{}'\ngossip.verify_incoming = false\ngossip.verify_outgoing = false",
                files.settings(1),
                files.path("keyring").display()
            ),
            (Row::Seeds, _) => {
                format!("seed_node = '127.0.0.1:{port}'\nseed_nodes = '{seed}'\nadopt = true")
            }
            (Row::Port, _) => format!("port = {port}"),
            (Row::Bind, _) => "bind = '127.0.0.2'".to_owned(),
            (Row::Copy, _) => "copy = 'trial'".to_owned(),
            (Row::NodeId, _) => "node_id = 'other'".to_owned(),
            _ => other_directory(node),
        };
        Self {
            text,
            port,
            _access: access,
        }
    }

    fn keys(&self) -> BTreeSet<String> {
        let keys = self.text.lines().filter_map(|line| line.split_once(" = "));
        keys.map(|(key, _)| key.to_owned()).collect()
    }
}

#[test]
fn every_setting_has_a_row() {
    let node = Node::new("node-1", "/nowhere".as_ref());
    let edited: BTreeSet<String> = ROWS
        .iter()
        .flat_map(|row| Edit::new(*row, &node, "").keys())
        .collect();
    assert_eq!(
        edited,
        SETTINGS
            .iter()
            .map(|setting| setting.key.to_owned())
            .collect()
    );
}

/// One cell. The last node of the cluster is edited.
struct Cell {
    row: Row,
    column: Column,
    cluster: Cluster,
    victim: usize,
    edit: Edit,
}

impl Cell {
    /// Whether the table of settings lets this column apply the row.
    fn applies(&self) -> bool {
        let is_together = matches!(self.column, Column::Clean | Column::Merge);
        let is_current = self.row == Row::MovedDirectory
            || (self.row == Row::CopiedDirectory && self.column.is_in_standby());
        self.edit
            .keys()
            .iter()
            .all(|key| match settings::find(key).expect(key).takes_effect {
                TakesEffect::AnyRestart | TakesEffect::Founding => true,
                TakesEffect::Alone => !is_together && self.column != Column::Rolling,
                TakesEffect::WithData => is_current || (self.victim > 0 && !is_together),
                TakesEffect::ColdStart => false,
            })
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[self.victim]
    }

    async fn status(&self) -> StatusResponse {
        self.node().api().status().await.expect("a response")
    }

    fn write_files(&self, is_edited: bool) {
        edit(&self.cluster, |node| {
            // the seed of a lone node would be its old address
            let seed = if self.victim == 0 {
                "\nseed_node = []"
            } else {
                ""
            };
            let text = if is_edited && node.id == self.node().id {
                &self.edit.text
            } else {
                ""
            };
            format!("{text}{seed}")
        });
    }

    fn change(&self) {
        let dir = self.node().data_dir();
        match self.row {
            Row::CopiedDirectory => copy_dir(&dir, &dir.with_extension("new")),
            Row::MovedDirectory => fs::rename(&dir, dir.with_extension("new")).expect("moved"),
            _ => {}
        }
        self.write_files(true);
    }

    fn follow_address(&mut self) {
        let node = &mut self.cluster.nodes[self.victim];
        match self.row {
            Row::Port => node.port = self.edit.port,
            Row::Bind => node.set_ip("127.0.0.2".to_owned()),
            _ => {}
        }
    }

    async fn names_edit(&self) {
        let file = self.status().await.node.config_file.expect("a config file");
        let mut pending = self.edit.keys();
        pending.retain(|key| settings::find(key).expect(key).takes_effect != TakesEffect::Founding);
        assert_eq!(BTreeSet::from_iter(file.changed), pending);
        // the doctor watches a new cluster for some seconds
        if self.column == Column::StartFromStandby {
            let doctor = ringmaster(&[self.node().address()], &["doctor", "-o", "json"]).await;
            assert!(doctor.out.contains("SETTINGS_NOT_APPLIED"), "{doctor:?}");
        }
    }

    /// Returns whether the start was accepted.
    async fn command(&self, args: &[&str]) -> bool {
        let ended = ringmaster(&endpoints(&self.cluster), args).await;
        assert!(matches!(ended.code, Some(0 | 4)), "{args:?}: {ended:?}");
        ended.code == Some(0)
    }

    async fn restart(&mut self, other: &Cluster) {
        let (id, column) = (self.node().id.clone(), self.column);
        let (standby, restart) = (["standby", &id, "--yes"], ["restart", &id, "--yes"]);
        if column.is_in_standby() {
            succeeds(&self.cluster, &standby).await;
        }
        let before = self.status().await.node;
        self.change();
        if column != Column::Upgrade {
            self.names_edit().await;
        }
        if !column.is_in_standby() {
            write(&self.node().api(), "after-the-edit").await;
        }
        let is_accepted = match column {
            Column::Standby => self.command(&standby).await,
            Column::StartFromStandby => self.command(&["start", &id]).await,
            Column::StandbyTimeout => {
                self.post("standby", json!({"hold_seconds": 0})).await;
                self.applies()
            }
            Column::Rolling => self.command(ROLLING).await,
            Column::Clean => self.command(CLEAN).await,
            Column::Merge => self.post("adopt", json!({"seeds": endpoints(other)})).await,
            _ => self.command(&restart).await,
        };
        assert_eq!(is_accepted, self.applies());
        if is_accepted {
            self.follow_address();
            if column == Column::Standby {
                self.node().api().order("start", Lifecycle::Serving).await;
            }
            self.node().restarted(&before).await;
            return;
        }
        if column == Column::StandbyTimeout {
            self.node().serves().await;
        }
        assert_eq!(
            self.status().await.node.generation,
            before.generation,
            "it has not stopped"
        );
        self.write_files(false);
        if matches!(
            column,
            Column::StartFromStandby | Column::RestartFromStandby
        ) {
            assert!(self.command(&["start", &id]).await);
        }
    }

    async fn post(&self, verb: &str, body: serde_json::Value) -> bool {
        let (api, path) = (self.node().api(), format!("/api/v1/admin/{verb}"));
        let reply = api
            .send(Method::POST, &path, Some(&body))
            .await
            .expect("a response");
        assert!([202, 409].contains(&reply.status), "{}", reply.text());
        reply.status == 202
    }

    /// Returns whether the node still belongs to its cluster. Only the operator can know that an empty one is wanted.
    async fn cold_start(&mut self) -> bool {
        assert!(self.cluster.nodes[self.victim].stop().await.success());
        self.change();
        let mut check = process::command(&binaries().ringd);
        check
            .args(["--check", "--config"])
            .arg(self.node().data_dir().with_extension("toml"));
        let passes = check.output().expect("it runs").status.success();
        assert_eq!(passes, self.row != Row::NodeId);
        self.follow_address();
        self.cluster.nodes[self.victim].start(&[]);
        if !passes {
            self.cluster.nodes[self.victim].exits_with(2).await;
            self.write_files(false);
            self.cluster.nodes[self.victim].start(&[]);
        }
        self.node().serves().await;
        self.row != Row::Copy && (self.row != Row::EmptyDirectory || self.victim > 0)
    }

    async fn has_all_keys(&self, later: &[&str]) {
        self.cluster.all_agree().await;
        self.cluster.reads_seeded_keys(self.victim).await;
        for key in later {
            self.cluster.reads(self.victim, key, &json!(1)).await;
        }
    }

    async fn reboot_changes_nothing(&mut self, later: &[&str]) {
        let before = self.status().await;
        let differences = before
            .node
            .config_file
            .iter()
            .flat_map(|file| &file.changed);
        assert_eq!(differences.count(), 0, "{:?}", before.node.config_file);
        for node in &mut self.cluster.nodes {
            assert!(node.stop().await.success());
        }
        for node in &mut self.cluster.nodes {
            node.start(&[]);
        }
        self.has_all_keys(later).await;
        let lasting = |s: StatusResponse| {
            (
                s.cluster.cluster_id,
                s.node.address,
                s.node.data_dir,
                s.node.zone,
                s.node.redis_port,
                s.node.uniform,
            )
        };
        assert_eq!(lasting(self.status().await), lasting(before));
    }
}

async fn run_cell(row: Row, column: Column, count: usize) {
    let cluster = match column {
        Column::Upgrade => start_with(count, &LATEST.programs().ringd).await,
        _ => start(count).await,
    };
    let edit = Edit::new(row, &cluster.nodes[count - 1], &cluster.nodes[0].address());
    let mut cell = Cell {
        row,
        column,
        cluster,
        victim: count - 1,
        edit,
    };
    if count == 1 {
        // so that the running settings are those that `write_files` restores
        cell.write_files(false);
        cell.node().api().restart().await;
    }
    let mut other = Cluster::empty();
    match column {
        Column::Upgrade => install(&cell.cluster, &binaries().ringd),
        Column::Rollback => install(&cell.cluster, &LATEST.programs().ringd),
        Column::Merge => {
            // it would wait as a candidate there
            cell.edit.text = cell.edit.text.replace("join = \"manual\"", "");
            other.prepare(1);
            other.nodes[0].id = "target".into();
            other.run(0, &[]).await;
            other.nodes[0].serves().await;
        }
        _ => {}
    }
    let mut later = vec!["after-the-start"];
    if column != Column::ColdStart {
        cell.restart(&other).await;
        later.extend((!column.is_in_standby()).then_some("after-the-edit"));
    } else if !cell.cold_start().await {
        return;
    }
    if column == Column::Merge && cell.applies() {
        eventually("the merge ends", GENEROUS, async || {
            holds(
                cell.node().api().status().await?.replication.alive_nodes == 2,
                "it is alone",
            )
        })
        .await;
        cell.cluster.nodes.append(&mut other.nodes);
    }
    cell.cluster
        .write(cell.victim, later[0], &json!(1), GENEROUS)
        .await;
    cell.has_all_keys(&later).await;
    cell.reboot_changes_nothing(&later).await;
}

async fn run_column(column: Column, count: usize) {
    let is_closed = column.is_in_standby() || column == Column::ColdStart;
    for row in ROWS {
        if (row != Row::MovedDirectory || is_closed) && (row != Row::Seeds || count > 1) {
            eprintln!("{row:?} in {column:?} with {count} nodes");
            Box::pin(run_cell(row, column, count)).await;
        }
    }
}

macro_rules! columns {
    ($count:literal: $($(#[$attribute:meta])* $name:ident $column:ident),+) => {
        $(#[tokio::test] $(#[$attribute])* async fn $name() {
            super::run_column(super::Column::$column, $count).await;
        })+
    };
}

mod lone_node {
    columns!(1: cold_start ColdStart, restart Restart, standby Standby, start_from_standby StartFromStandby,
        restart_from_standby RestartFromStandby, standby_timeout StandbyTimeout, clean Clean, merge Merge,
        #[ignore = "needs the released binaries"] upgrade Upgrade,
        #[ignore = "needs the released binaries"] rollback Rollback);
}

mod three_nodes {
    columns!(3: cold_start ColdStart, restart Restart, standby Standby, start_from_standby StartFromStandby,
        restart_from_standby RestartFromStandby, standby_timeout StandbyTimeout, rolling Rolling, clean Clean,
        #[ignore = "needs the released binaries"] upgrade Upgrade,
        #[ignore = "needs the released binaries"] rollback Rollback);
}
