//! Random keys and mouse events on every screen, while other clients write and another cluster appears.
//!
//! Nothing changes without an explicit save or a confirmation that names it, and nothing goes to another cluster.

use std::collections::BTreeSet;

use crossterm::event::{MouseButton, MouseEvent, MouseEventKind};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use ratatui::{buffer::Buffer, layout::Rect};

use super::*;
use crate::tui::{
    context::Confirm,
    fixture::{
        store::{LOCK, Store},
        top::Reporter,
    },
    frame,
    message::{
        ChangeRequest, Request,
        folder::{FolderOp, FolderRequest},
    },
};

const SEEDS: u64 = 2 * ScreenId::ALL.len() as u64;
const STEPS: usize = 400;
const CLUSTERS: [(&str, &str); 2] = [
    (fixture::CLUSTER, "localhost:8081"),
    ("7d1f0a52-5b1e-4c0f-8a3d-91e2b6c4f222", "elsewhere:8081"),
];
const KEYS: [&str; 9] = [
    "db", "db pool", "lease", "lock", "notes", "old/a", "old/b:c", "tmp:1", "tmp:2",
];
/// Single letters would rarely get past a prompt.
#[rustfmt::skip]
const PHRASES: &[&str] = &[
    "5", "5j", "5k", "e", "e\n", "e7\n", "E", "t", "t30\n", "t2h\n", "tnever\n", "x", "u", "u\n", "p", "pdb pool\n",
    "pnew", "7\n", "\t30\n", ":get lock\n", ":get db\n", ":get lease\n", ":put db 7\n", ":put lock 7\n", ":put new 7",
    ":del lock\n", ":del notes\n", "1D", "2R", ":standby node-2\n", ":restart rolling\n\n", "5ggx", "5\tGx", "5s",
    "9", "9\n", "9d", "9b", "9xx", "9xjx", "9\t\t\n",
    "9L", "9L\n", ":limit\nL0\n", "9Loff\n", ":res\n", ":remo\n", ":disc\n", ":\x0e\n", ":\x0e\x0e\x0e\n", "5w", "5n",
];
#[rustfmt::skip]
const CODES: &[KeyCode] = &[
    KeyCode::Enter, KeyCode::Enter, KeyCode::Esc, KeyCode::Esc, KeyCode::Esc, KeyCode::Tab, KeyCode::BackTab,
    KeyCode::Backspace, KeyCode::Up, KeyCode::Down, KeyCode::Left, KeyCode::Right, KeyCode::PageDown, KeyCode::End,
];

fn store() -> Store {
    let mut store = Store::of(KEYS);
    for (key, value) in [("lease", LOCK), ("lock", LOCK), ("notes", r#""a\nb""#)] {
        store.values.insert(key.into(), value.into());
    }
    let deadline_ms = fixture::NOW_MS + 3_600_000;
    store.deadlines_ms.insert("lease".into(), deadline_ms);
    store
}

/// What the operator had agreed to with the last input.
#[derive(Debug, Clone, Default)]
enum Consent {
    #[default]
    None,
    /// A value or a time to live for this key.
    Saved(String),
    Command(String),
    Confirmed(Box<Confirm>),
}

struct World {
    app: App,
    store: Store,
    rng: StdRng,
    /// The index of the cluster that the operator has accepted, and whether only the other one answers.
    cluster: usize,
    is_gone: bool,
    /// The cluster in which the open prompt or dialog began.
    opened_in: Option<usize>,
    /// The inputs so far, for the message of a failure.
    trace: Vec<String>,
    /// The kinds of changes that were checked.
    checked: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            app: app(),
            store: store(),
            rng: StdRng::seed_from_u64(seed),
            cluster: 0,
            is_gone: false,
            opened_in: None,
            trace: vec![format!("seed {seed}")],
            checked: BTreeSet::new(),
        };
        world.app.size = if seed.is_multiple_of(2) {
            (120, 36)
        } else {
            (80, 24)
        };
        world.app.screen = ScreenId::ALL[(seed / 2) as usize % ScreenId::ALL.len()];
        world
    }

    fn step(&mut self) {
        let rng = &mut self.rng;
        match rng.random_range(0..100) {
            ..30 => {
                let code = *CODES.choose(rng).expect("a key");
                self.input(Msg::Key(code.into()));
            }
            30..45 => {
                let letter = KeyCode::Char(rng.random_range('!'..='~'));
                let is_control = rng.random_ratio(1, 8);
                let modifiers = if is_control {
                    KeyModifiers::CONTROL
                } else {
                    KeyModifiers::NONE
                };
                self.input(Msg::Key(KeyEvent::new(letter, modifiers)));
            }
            45..80 => {
                let phrase = *PHRASES.choose(rng).expect("a phrase");
                self.types(phrase);
            }
            80..90 => {
                if let Some(confirm) = &self.app.confirm {
                    self.types(&format!("\x15{}\n", confirm.expected));
                }
            }
            90..97 => self.point(),
            97..99 => {
                let key = *KEYS.choose(rng).expect("a key");
                let value = *["2", "3", LOCK].choose(rng).expect("a value");
                self.store.values.insert(key.into(), value.into());
            }
            _ => self.lose_cluster(),
        }
    }

    fn types(&mut self, text: &str) {
        for letter in text.chars() {
            self.input(Msg::Key(match letter {
                '\n' => KeyCode::Enter.into(),
                '\t' => KeyCode::Tab.into(),
                '\x0e' => KeyCode::Down.into(),
                '\x15' => KeyEvent::new(KeyCode::Char('u'), KeyModifiers::CONTROL),
                letter => KeyCode::Char(letter).into(),
            }));
        }
    }

    /// One or two events on something that is drawn.
    fn point(&mut self) {
        let area = Rect::new(0, 0, self.app.size.0, self.app.size.1);
        frame::draw(&mut Buffer::empty(area), area, &self.app);
        let targets = self.app.targets.all();
        let (place, _) = targets.choose(&mut self.rng).expect("a tab");
        let click = MouseEventKind::Down(MouseButton::Left);
        let kinds = [
            click,
            click,
            MouseEventKind::ScrollDown,
            MouseEventKind::ScrollUp,
        ];
        let event = MouseEvent {
            kind: *kinds.choose(&mut self.rng).expect("a kind"),
            column: place.x,
            row: place.y,
            modifiers: KeyModifiers::NONE,
        };
        for _ in 0..self.rng.random_range(1..=2) {
            self.input(Msg::Mouse(event));
        }
    }

    /// As the link reports it. The other cluster may answer at the same address.
    fn lose_cluster(&mut self) {
        self.trace.push("the cluster is gone".to_owned());
        self.is_gone = true;
        let (other, mut view) = (CLUSTERS[1 - self.cluster].0, self.app.link.clone());
        let address = CLUSTERS[self.rng.random_range(0..2)].1;
        (view.state, view.since_ms) = (LinkState::Disconnected, self.app.now_ms - 5_000);
        view.cluster_ids.others = [(address.to_owned(), other.to_owned())].into();
        self.input(Msg::Link(Box::new(view)));
    }

    fn switch(&mut self) {
        (self.cluster, self.is_gone, self.store) = (1 - self.cluster, false, store());
        let ((id, address), mut view) = (CLUSTERS[self.cluster], self.app.link.clone());
        view.cluster_ids.accept(id.to_owned());
        (view.state, view.endpoint) = (LinkState::Connected, Some(address.to_owned()));
        update(&mut self.app, Msg::Link(Box::new(view)));
        self.app.cluster = app().ctx.cluster;
    }

    fn input(&mut self, msg: Msg) {
        let is_enter = matches!(msg, Msg::Key(key) if key.code == KeyCode::Enter);
        let data = &self.app.screens.data;
        let edited = || Consent::Saved(data.edit.as_ref().expect("an edit").key.clone());
        let consent = match (&self.app.confirm, &self.app.prompt) {
            _ if matches!(msg, Msg::Edited(_)) => edited(),
            _ if !is_enter => Consent::None,
            (Some(confirm), _)
                if confirm.input.value().trim() == confirm.expected
                    || confirm.expected.is_empty() =>
            {
                Consent::Confirmed(Box::new(confirm.clone()))
            }
            (None, Some(prompt)) => match prompt.kind {
                PromptKind::Value => edited(),
                PromptKind::Ttl => Consent::Saved(data.key.clone()),
                PromptKind::Command => Consent::Command(prompt.input.value().to_owned()),
                _ => Consent::None,
            },
            _ => Consent::None,
        };
        self.trace.push(match &msg {
            Msg::Key(key) => key.code.to_string(),
            Msg::Link(_) => "link".to_owned(),
            other => format!("{other:?}"),
        });
        self.deliver(msg, &consent);
        let is_open = self.app.prompt.is_some() || self.app.confirm.is_some();
        self.opened_in = is_open.then(|| self.opened_in.unwrap_or(self.cluster));
    }

    fn deliver(&mut self, msg: Msg, consent: &Consent) {
        for effect in update(&mut self.app, msg) {
            // an inquiry only reads reports
            if let Effect::Request(Request { endpoint, op, .. }) = &effect
                && !matches!(op, Op::Inquire(_))
            {
                let is_own = endpoint == CLUSTERS[self.cluster].1
                    && !self.app.link.cluster_ids.others.contains_key(endpoint);
                self.require(is_own, "a request to another cluster");
            }
            match &effect {
                Effect::Request(request) => self.request(request, consent),
                Effect::Editor(text) => {
                    let saved = [text.as_str(), "8"]
                        .choose(&mut self.rng)
                        .map(|s| (*s).to_owned());
                    self.input(Msg::Edited(Ok(saved)));
                }
                Effect::Order(_, targets) => {
                    let names: Vec<&str> = targets.iter().map(|t| t.id.as_str()).collect();
                    self.require_dialog("order", consent, &names);
                }
                Effect::Procedure(ProcedureCommand::Start(_, targets)) => {
                    self.require_dialog("restart", consent, &[&targets.len().to_string()]);
                }
                Effect::Procedure(ProcedureCommand::Merge { .. }) => {
                    self.require_dialog("ring change", consent, &[]);
                }
                Effect::AcceptCluster(id) => {
                    self.require_dialog("switch", consent, &[id]);
                    self.switch();
                }
                _ => {}
            }
        }
    }

    fn request(&mut self, request: &Request, consent: &Consent) {
        match &request.op {
            Op::Data(_) => self.operate(request, consent),
            Op::Top(report) => {
                self.require(
                    self.app.screen == ScreenId::Top,
                    "a report that is not shown",
                );
                let answer = Reporter::of(&self.store).answer(report);
                self.deliver(Msg::Top(request.id, Box::new(answer)), &Consent::None);
            }
            Op::Folder(folder) if folder.op == FolderOp::Delete => {
                self.delete_folder(request.id, folder, consent);
            }
            Op::Limit(order) => {
                self.require_dialog("limit", consent, &[&order.selector.describe(true)]);
            }
            Op::Change(ChangeRequest::Apply { .. }) => {
                self.require_dialog("ring change", consent, &[]);
            }
            _ => {
                let effect = Effect::Request(request.clone());
                if let Some(answer) = self.store.answer(&self.app, &effect) {
                    self.deliver(answer, &Consent::None);
                }
            }
        }
    }

    /// Judges a write by what it does to the store.
    fn operate(&mut self, request: &Request, consent: &Consent) {
        let (op, key) = (request.data_op(), request.data_op().key());
        let state = |store: &Store| {
            let deadline_ms = store.deadlines_ms.get(key).copied();
            (
                store.values.get(key).cloned(),
                deadline_ms.unwrap_or(u64::MAX),
            )
        };
        let before = state(&self.store);
        let answer = self.store.operate(&self.app, request);
        let after = state(&self.store);
        if op.is_write() && matches!(&answer, Msg::Answer(a) if a.result.is_ok()) {
            let began_here = self.opened_in.is_none_or(|cluster| cluster == self.cluster);
            self.require(began_here && !self.is_gone, "a write for another cluster");
            let name = &format!("{key:?}");
            match (consent, &before.0, &after.0) {
                (Consent::Confirmed(confirm), value, _)
                    if matches!(confirm.action, ConfirmAction::Release(_)) =>
                {
                    self.require(value.as_deref() == Some(LOCK), "a release of another value");
                    self.require_dialog("release", consent, &[name, "backup@db-1"]);
                }
                (_, Some(value), _) if value == LOCK => {
                    let is_undo =
                        matches!(consent, Consent::Confirmed(c) if c.title.starts_with("Undo"));
                    self.require_dialog(
                        "lock",
                        consent,
                        &[name, if is_undo { "" } else { "backup@db-1" }],
                    );
                }
                (Consent::Confirmed(confirm), ..) if confirm.title.starts_with("Undo") => {
                    self.require_dialog("undo", consent, &[name]);
                }
                (_, _, None) => self.require_dialog("delete", consent, &[name]),
                (_, Some(_), _) if after.1 < before.1 => {
                    self.require_dialog("deadline", consent, &[name]);
                }
                _ => {
                    let is_saved = match consent {
                        Consent::Saved(saved) => saved == key,
                        Consent::Command(line) => line.contains("put ") && line.contains(key),
                        _ => false,
                    };
                    self.require(is_saved, "a write without a save");
                    let renews = matches!(op, DataOp::SetTtl { ttl: Some(_), .. });
                    self.require(before != after || renews, "a write that changes nothing");
                    self.checked.insert("save");
                }
            }
        }
        // a confirmed delete reads its key first
        self.deliver(answer, consent);
    }

    fn delete_folder(&mut self, id: u64, request: &FolderRequest, consent: &Consent) {
        let began_here = self.opened_in == Some(self.cluster);
        self.require(began_here && !self.is_gone, "a delete for another cluster");
        self.require(!request.prefix.is_empty(), "a delete of all keys");
        let is_typed =
            matches!(consent, Consent::Confirmed(c) if c.expected == request.prefix.trim());
        self.require(is_typed, "a delete of a folder without its typed name");
        let prefix = format!("prefix {:?}", request.prefix);
        self.require_dialog("folder", consent, &[&prefix, "cannot undo"]);
        let answer = Box::new(self.store.folder(request));
        self.deliver(Msg::Folder(id, request.clone(), answer), &Consent::None);
    }

    fn require_dialog(&mut self, kind: &'static str, consent: &Consent, names: &[&str]) {
        let names_all = matches!(consent, Consent::Confirmed(confirm) if {
            let text = [confirm.title.clone(), confirm.effects.join(" "), confirm.expected.clone()].join(" ");
            names.iter().all(|name| text.contains(name))
        });
        self.require(
            names_all,
            &format!("{kind} without a dialog that names {names:?}"),
        );
        self.checked.insert(kind);
    }

    #[track_caller]
    fn require(&self, holds: bool, violation: &str) {
        let last = &self.trace[self.trace.len().saturating_sub(60)..];
        assert!(
            holds,
            "{violation}: {}, after {}",
            self.trace[0],
            last.join(" ")
        );
    }
}

#[test]
fn random_input_changes_only_what_the_operator_saves_or_confirms() {
    let mut checked = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.step();
        }
        checked.append(&mut world.checked);
    }
    for kind in [
        "save", "delete", "deadline", "lock", "release", "undo", "order", "restart", "switch",
        "folder", "limit",
    ] {
        assert!(checked.contains(kind), "no {kind} among {checked:?}");
    }
}
